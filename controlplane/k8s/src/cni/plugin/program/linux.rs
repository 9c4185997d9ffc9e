//! What a C library would provide: the entry point, system calls and memory functions. This is weft's only unsafe code.

use core::arch::{asm, global_asm};
use core::ffi::{CStr, c_char, c_void};
use core::mem::MaybeUninit;
use core::slice;

pub(crate) const PATH_MAX: usize = 4096;
pub(crate) const STDIN: Descriptor = Descriptor(0);
pub(crate) const STDOUT: Descriptor = Descriptor(1);

const MEMORY_BYTES: usize = 16 << 20;

// These values are the same on both processors.
const AF_UNIX: u16 = 1;
const AT_FDCWD: isize = -100;
const MSG_NOSIGNAL: usize = 0x4000;
const POLLIN: i16 = 1;
const SHUT_WR: usize = 1;
const SOCK_NONBLOCK: usize = 0o4000;
const SOCK_STREAM: usize = 1;

#[repr(usize)]
enum Call {
    Chdir = number(80, 49),
    Connect = number(42, 203),
    ExitGroup = number(231, 94),
    Faccessat = number(269, 48),
    Ppoll = number(271, 73),
    Read = number(0, 63),
    Sendto = number(44, 206),
    Shutdown = number(48, 210),
    Socket = number(41, 198),
    Write = number(1, 64),
}

const fn number(amd64: usize, arm64: usize) -> usize {
    if cfg!(target_arch = "x86_64") { amd64 } else { arm64 }
}

#[cfg(target_arch = "x86_64")]
global_asm!(".globl _start", "_start:", "mov rdi, rsp", "call {}", sym start);
#[cfg(target_arch = "aarch64")]
global_asm!(".balign 4", ".globl _start", "_start:", "mov x0, sp", "bl {}", sym start);

unsafe extern "C" fn start(stack: *const usize) -> ! {
    static mut MEMORY: [u8; MEMORY_BYTES] = [0; MEMORY_BYTES];

    // SAFETY: this function runs once, so there is no other reference.
    let memory = unsafe { slice::from_raw_parts_mut((&raw mut MEMORY).cast(), MEMORY_BYTES) };
    // SAFETY: the initial stack has the number of arguments, the arguments, a null pointer, and the environment.
    let count = unsafe { *stack };
    let arguments = Strings(stack.wrapping_add(1).cast());
    let environment = Strings(stack.wrapping_add(count + 2).cast());
    exit(crate::main(arguments, environment, memory))
}

/// The arguments or the environment.
#[derive(Clone)]
pub(crate) struct Strings(*const *const c_char);

impl Iterator for Strings {
    type Item = &'static [u8];

    fn next(&mut self) -> Option<Self::Item> {
        // SAFETY: the list ends with a null pointer, which the iterator never passes.
        let string = unsafe { *self.0 };
        if string.is_null() {
            return None;
        }

        self.0 = self.0.wrapping_add(1);
        // SAFETY: the kernel terminates each string, and nothing changes it.
        Some(unsafe { CStr::from_ptr(string) }.to_bytes())
    }
}

/// It stays open until the program exits.
pub(crate) struct Descriptor(usize);

impl Descriptor {
    /// Connects a Unix socket that never blocks.
    pub(crate) fn connect(path: &[u8]) -> Option<Self> {
        #[repr(C)]
        struct Address {
            family: u16,
            path: [u8; 108],
        }

        let mut address = Address { family: AF_UNIX, path: [0; _] };
        address.path.get_mut(..path.len())?.copy_from_slice(path);
        // SAFETY: the only pointer is that of the address, with its size.
        unsafe {
            let socket = call(Call::Socket, [AF_UNIX.into(), SOCK_STREAM | SOCK_NONBLOCK, 0, 0])?;
            call(Call::Connect, [socket, &raw const address as usize, size_of::<Address>(), 0])?;
            Some(Self(socket))
        }
    }

    pub(crate) fn read(&self, buffer: &mut [u8]) -> Option<usize> {
        // SAFETY: the kernel writes within the slice.
        unsafe { call(Call::Read, [self.0, buffer.as_mut_ptr() as usize, buffer.len(), 0]) }
    }

    pub(crate) fn write(&self, bytes: &[u8]) -> Option<usize> {
        // SAFETY: the kernel reads within the slice.
        unsafe { call(Call::Write, [self.0, bytes.as_ptr() as usize, bytes.len(), 0]) }
    }

    /// Unlike `write`, this does not end the program if the peer is gone.
    pub(crate) fn send(&self, bytes: &[u8]) -> Option<usize> {
        // SAFETY: the kernel reads within the slice.
        unsafe { call(Call::Sendto, [self.0, bytes.as_ptr() as usize, bytes.len(), MSG_NOSIGNAL]) }
    }

    pub(crate) fn finish_sending(&self) {
        // SAFETY: no argument is a pointer.
        unsafe { call(Call::Shutdown, [self.0, SHUT_WR, 0, 0]) };
    }

    pub(crate) fn wait_until_readable(&self, seconds_max: usize) {
        #[repr(C)]
        struct Poll {
            descriptor: i32,
            events: i16,
            returned_events: i16,
        }

        let mut poll = Poll { descriptor: self.0 as i32, events: POLLIN, returned_events: 0 };
        let mut timeout = [seconds_max, 0];
        // SAFETY: both values are writable, and have the layouts of `pollfd` and `timespec`.
        unsafe { call(Call::Ppoll, [&raw mut poll as usize, 1, &raw mut timeout as usize, 0]) };
    }
}

pub(crate) fn exists(path: &CStr) -> bool {
    // SAFETY: the kernel reads a terminated string.
    unsafe { call(Call::Faccessat, [AT_FDCWD.cast_unsigned(), path.as_ptr() as usize, 0, 0]) }.is_some()
}

pub(crate) fn change_directory(path: &CStr) -> Option<()> {
    // SAFETY: the kernel reads a terminated string.
    unsafe { call(Call::Chdir, [path.as_ptr() as usize, 0, 0, 0]) }.map(drop)
}

pub(crate) fn exit(code: u8) -> ! {
    loop {
        // SAFETY: no argument is a pointer.
        unsafe { call(Call::ExitGroup, [code.into(), 0, 0, 0]) };
    }
}

/// Makes a system call whose last two arguments are zero. Returns `None` for an error.
unsafe fn call(call: Call, [first, second, third, fourth]: [usize; 4]) -> Option<usize> {
    let result: isize;
    // SAFETY: the caller passes valid pointers, and the kernel changes only the registers that are declared as outputs.
    unsafe {
        #[cfg(target_arch = "x86_64")]
        asm!(
            "syscall", inlateout("rax") call as usize => result, in("rdi") first, in("rsi") second, in("rdx") third,
            in("r10") fourth, in("r8") 0_usize, in("r9") 0_usize, lateout("rcx") _, lateout("r11") _,
        );
        #[cfg(target_arch = "aarch64")]
        asm!(
            "svc 0", in("x8") call as usize, inlateout("x0") first => result, in("x1") second, in("x2") third,
            in("x3") fourth, in("x4") 0_usize, in("x5") 0_usize,
        );
    }
    result.try_into().ok()
}

// `core` and the compiler call the functions below. Volatile accesses keep their own loops from becoming such calls.

#[unsafe(no_mangle)]
unsafe extern "C" fn memcpy(target: *mut c_void, source: *const c_void, length: usize) -> *mut c_void {
    let to = target.cast::<MaybeUninit<u8>>();
    let from = source.cast::<MaybeUninit<u8>>();
    for at in 0..length {
        // SAFETY: the caller passes two ranges of this length.
        unsafe { to.add(at).write_volatile(from.add(at).read()) };
    }
    target
}

#[unsafe(no_mangle)]
unsafe extern "C" fn memset(target: *mut c_void, byte: i32, length: usize) -> *mut c_void {
    for at in 0..length {
        // SAFETY: the caller passes a range of this length.
        unsafe { target.cast::<u8>().add(at).write_volatile(byte as u8) };
    }
    target
}

#[unsafe(no_mangle)]
unsafe extern "C" fn bcmp(left: *const c_void, right: *const c_void, length: usize) -> i32 {
    let left = left.cast::<u8>();
    let right = right.cast::<u8>();
    // SAFETY: the caller passes two ranges of this length.
    (0..length).any(|at| unsafe { left.add(at).read_volatile() != *right.add(at) }).into()
}

#[unsafe(no_mangle)]
unsafe extern "C" fn strlen(string: *const c_char) -> usize {
    // SAFETY: the caller passes a terminated string.
    (0..).take_while(|at| unsafe { string.add(*at).read_volatile() } != 0).count()
}
