/* Counts the allocations and the copied bytes of a process, in the file that WEFT_COUNTERS names. For LD_PRELOAD. */
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>

enum { ALLOCATIONS, COPIED, COUNTERS };
static uint64_t before_start[COUNTERS], *counters = before_start;

/* Other names of glibc's functions. */
void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t), *__libc_realloc(void *, size_t);
void *__libc_memalign(size_t, size_t), *__memmove_chk(void *, const void *, size_t, size_t);

__attribute__((constructor)) static void start(void) {
    int file = open(getenv("WEFT_COUNTERS"), O_RDWR | O_CLOEXEC);
    counters = mmap(NULL, sizeof before_start, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (counters == MAP_FAILED) abort();
}

static void add(int counter, uint64_t more) { __atomic_fetch_add(&counters[counter], more, __ATOMIC_RELAXED); }

void *malloc(size_t size) { return add(ALLOCATIONS, 1), __libc_malloc(size); }
void *calloc(size_t count, size_t size) { return add(ALLOCATIONS, 1), __libc_calloc(count, size); }
void *realloc(void *block, size_t size) { return add(ALLOCATIONS, 1), __libc_realloc(block, size); }
void *memcpy(void *to, const void *from, size_t size) { return add(COPIED, size), __memmove_chk(to, from, size, size); }
void *memmove(void *to, const void *from, size_t size) { return add(COPIED, size), __memmove_chk(to, from, size, size); }

int posix_memalign(void **block, size_t alignment, size_t size) {
    add(ALLOCATIONS, 1);
    *block = __libc_memalign(alignment, size);
    return *block ? 0 : ENOMEM;
}
