#!/usr/bin/env bash
# Prints a PATH with the toolchains in which the test programs are written. A toolchain that is missing or too old is
# downloaded once into $WEFT_CACHE, for x86-64.
# usage: PATH=$(toolchains.sh NAME...)        NAME: go, node, java or maven. Maven needs java before it
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

# What all of conda-forge's programs need.
runtime=(
    libgcc-16.2.0-ha9f2e26_7.conda:e031634c3a928f9594eba868bc46ef5230d6571a364a0c63215b06c4563bfcea
    libstdcxx-16.2.0-h934c35e_7.conda:fa7018298629fc429971fffd6ecba3d27a7b02e4e890d6a93ea01ffebe8cb745
    libzlib-1.3.2-h25fd6f3_3.conda:eb8a0db0aa570124f7d2a93d7c7f596e3390df5e047818d873baad32985fc736
)

# Whether the first version number that a command prints is high enough: is_at_least VERSION COMMAND...
is_at_least() {
    local output
    output=$("${@:2}" 2>/dev/null) || return 1
    [[ $output =~ [0-9]+(\.[0-9]+)* ]] || return 1
    printf '%s\n' "$1" "${BASH_REMATCH[0]}" | sort --version-sort --check=quiet
}

# Puts a toolchain on PATH, after a function has filled its folder: provide NAME VERSION FUNCTION
provide() {
    local home=$WEFT_CACHE/$1-$2
    mkdir -p "$WEFT_CACHE"

    # Stages of CI overlap, and two of them may need the same toolchain.
    {
        flock 9
        if [ ! -d "$home" ]; then
            [ "$(uname -m)" = x86_64 ] || { echo "Install $1 $2 or later: it is downloaded for x86-64 only." >&2; exit 1; }
            echo "fetching $1 $2 into $home" >&2
            rm -rf "$home.part"
            "$3" "$home.part" "$2" >&2
            mv "$home.part" "$home"
        fi
    } 9<scripts/toolchains.sh

    PATH=$home/bin:$PATH
}

# Any Go can download another one as a module, and checks it against Go's checksum database.
fetch_go() {
    local module=golang.org/toolchain@v0.0.1-go$2.linux-amd64
    command -v go >/dev/null || scripts/packages.sh golang-go

    (cd "$WEFT_CACHE" && GOPATH=$WEFT_CACHE/go GOFLAGS=-modcacherw go mod download "$module")
    mv "$WEFT_CACHE/go/pkg/mod/$module" "$1"
    # Go modules do not store file modes.
    chmod -R u+x "$1/bin" "$1/pkg/tool"
}

fetch_node() {
    scripts/conda.sh "$1" "${runtime[@]}" \
        "nodejs-$2-ha5cdc1e_0.conda:ea1ae98c7352198d6d6a4027f4a60d2b634e05d5fd6f0b97e72fc6c16712b2c7" \
        c-ares-1.34.8-hebe6cf0_2.conda:9c37cc233238adf366ea75b0e845662a5be07ceadf62e458183516369340274b \
        icu-78.3-py310h44b86e0_2.conda:9f07834f0c546ab14d885ce0366285f61f44e326c0edd1fc63b8294e113ae432 \
        libabseil-20260526.0-cxx17_h0dc7533_3.conda:24708450d80f4d542fc357c941909446e0b6caffb8baca478a0da1f74820e688 \
        libbrotlicommon-1.2.1-h39a168f_0.conda:8eccfbfdb8ecba32eabfb6ee92f70e818e5f3a35a01c507f7b6bd56e00e4c617 \
        libbrotlidec-1.2.1-ha411449_0.conda:4b4bda6f70ad511bdff95fdd958dca74b6e0534ae335ddcb1d8c6569774d2429 \
        libbrotlienc-1.2.1-h018ffa1_0.conda:61974cf9bb07115ed6725dacf83d0d985443d78dd123cc4f2758856fda5376ec \
        libnghttp2-1.68.1-h74cf4be_1.conda:11a2f54a6f391e25738bce0023e6ef499600147bbcf21c1fa69d2e251b03cc6a \
        libsqlite-3.54.1-h13e7031_0.conda:07b3c98282022f05781122d073f84e944bfb4299946e8457ece3ce6c384ff78e \
        libuv-1.52.1-h280c20c_1.conda:67761d0206f84140047a367eaf9befe03a7e157a29ee25aee0047b40801cc6b6 \
        openssl-3.6.5-h781a0a9_0.conda:9c1533f1cf784f0e250919c0c9762d0b0e6bc727a79290ffb7cea1ceca1d038c \
        zstd-1.5.7-hb78ec9c_7.conda:47d682b9f6d6ec9eb1a6e6c3e75ea6273e899e78fb7fc59f81d39745009fbc60

    # The programs of these libraries would hide the machine's own, and this `openssl` cannot find its configuration.
    find "$1/bin" -mindepth 1 ! -name node ! -name npm ! -name npx -delete
}

fetch_java() {
    scripts/conda.sh "$1" "${runtime[@]}" \
        "openjdk-$2-h1602c4f_26.conda:703aa71462f1b7b8804e1ba6f2663073c47808c693e8a912eb0ce3191ebe90fb"
}

fetch_maven() {
    mkdir "$1"
    curl -sSfL --retry 3 -o "$1/archive" \
        "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$2/apache-maven-$2-bin.tar.gz"
    echo "b1700e1b386c37af31b844749c33b478b7074646af6bd7f399eede47538176a1  $1/archive" | sha256sum --check --quiet

    tar -xzf "$1/archive" -C "$1" --strip-components 1
    rm "$1/archive"
}

for name; do
    case $name in
        go) is_at_least 1.27 go version || provide go 1.27.5 fetch_go ;;
        node) is_at_least 26 node --version || provide node 26.10.0 fetch_node ;;
        java) is_at_least 25 javac --version || provide java 25.0.2 fetch_java ;;
        maven) is_at_least 3.10 mvn --batch-mode --version || provide maven 3.10.3 fetch_maven ;;
        *) echo "$name: expected go, node, java or maven" >&2; exit 2 ;;
    esac
done
echo "$PATH"
