# shellcheck shell=bash
# Sourced after env.sh by the scripts that build the files of a release. WEFT_ARCH chooses the processor that they
# build for: amd64 or arm64, by default this machine's. Sets:
#   architecture  its name in packages and images
#   processor     its name in `uname -m`
#   rust_target   its name for rustc
#   cross         the prefix of the cross compiler and its tools; empty for this machine's processor
#   emulator      the command that runs its programs here, as an array; empty for this machine's processor
#   dist          the folder that dist.sh builds in
# shellcheck disable=SC2034
architecture=${WEFT_ARCH:-$(uname -m)}
case $architecture in
    amd64 | x86_64) architecture=amd64 processor=x86_64 ;;
    arm64 | aarch64) architecture=arm64 processor=aarch64 ;;
    "$(uname -m)") processor=$architecture ;;
    *)
        echo "WEFT_ARCH is $architecture: expected amd64 or arm64" >&2
        exit 1
        ;;
esac

rust_target=$processor-unknown-linux-gnu
cross=
emulator=()
dist=$CARGO_TARGET_DIR/dist
if [ "$processor" != "$(uname -m)" ]; then
    cross=$processor-linux-gnu-
    emulator=("qemu-$processor" -L "/usr/$processor-linux-gnu")
    dist=$CARGO_TARGET_DIR/$rust_target/dist
fi
