"""Builds a container image of a weft binary as an OCI image layout, without a container engine: image.py WEFT DIRECTORY [SYSTEM]

The image has one layer: the binary, nft (which `weft connect redirect-traffic` runs), their shared libraries, the CA
certificates of this machine, the licenses of the Debian packages that these files come from, and the user weft.
The build is reproducible: SOURCE_DATE_EPOCH sets the timestamps in the image.
A binary for another processor needs SYSTEM: a folder with the unpacked Debian packages of nft and the libraries.
"""
import datetime
import gzip
import hashlib
import io
import json
import os
import pathlib
import platform
import re
import shutil
import subprocess
import sys
import tarfile

USER = 65532
DATA = "var/lib/weft"
AUTHORITIES = "etc/ssl/certs/ca-certificates.crt"
NFT = "/usr/sbin/nft"
LICENSE = pathlib.Path(__file__).parents[2] / "LICENSE"
# The architecture by the machine field of an ELF file: its name in `uname -m` and its name in images.
ARCHITECTURES = {62: ("x86_64", "amd64"), 183: ("aarch64", "arm64")}


def main(binary, directory, system=None):
    binary, directory = os.path.abspath(binary), pathlib.Path(directory)
    if directory.exists() and not is_replaceable(directory):
        sys.exit(f"{directory}: this directory has other files than an image: remove it, or choose another one")
    when = time()
    processor, architecture = architecture_of(binary)
    if not system and processor != platform.machine():
        sys.exit(f"{binary}: this machine has no libraries for {architecture}: build the image with `make release`")
    emulator = [f"qemu-{processor}", "-L", system] if system else []
    layer = tar(files(binary, system, emulator), when)
    version = version_of(binary, emulator)
    write(directory, layer, architecture, version, when)
    print(f"made {directory}: weft {version} for {architecture}, {len(layer) >> 20} MB unpacked")


def is_replaceable(directory):
    return directory.is_dir() and ((directory / "oci-layout").is_file() or not any(directory.iterdir()))


def time():
    text = os.environ.get("SOURCE_DATE_EPOCH", "0")
    if not text.isdecimal():
        sys.exit(f"SOURCE_DATE_EPOCH is {text!r}: write seconds since 1970")
    return int(text)


def architecture_of(binary):
    """The names that `uname -m` and images use for the binary's architecture."""
    try:
        with open(binary, "rb") as file:
            head = file.read(20)
    except OSError as error:
        sys.exit(f"{binary}: {error.strerror}; build the weft binary with `make dist`")
    if len(head) < 20 or head[:6] != b"\x7fELF\x02\x01":
        sys.exit(f"{binary}: expected a 64-bit Linux binary (ELF)")
    machine = int.from_bytes(head[18:20], "little")
    if machine not in ARCHITECTURES:
        sys.exit(f"{binary}: expected a binary for amd64 or arm64, found ELF machine {machine}")
    return ARCHITECTURES[machine]


def version_of(binary, emulator):
    result = run(*emulator, binary, "version")
    found = re.match(r"weft v(\d+\.\d+\.\d+\S*)", result.stdout)
    if not found:
        sys.exit(f"{binary}: expected `weft vX.Y.Z` from `version`, found: {(result.stderr or result.stdout).strip()}")
    return found[1]


def files(binary, system=None, emulator=()):
    """The files of the image by path, with content and mode."""
    content = {"usr/bin/weft": (pathlib.Path(binary).read_bytes(), 0o755)}
    root = pathlib.Path(system or "/")
    nft = root / NFT.lstrip("/")
    content["usr/bin/nft"] = (nft.read_bytes(), 0o755)
    shared = {*libraries(binary, emulator), *libraries(nft, emulator)}
    for library in shared:
        content[library.lstrip("/")] = ((root / library.lstrip("/")).read_bytes(), 0o755)
    content[AUTHORITIES] = (pathlib.Path("/", AUTHORITIES).read_bytes(), 0o644)
    packages = os.listdir(root / "usr/share/doc") if system else [package_of(path) for path in [NFT, *shared]]
    for package, source in {**dict.fromkeys(packages, root), "ca-certificates": "/"}.items():
        license = f"usr/share/doc/{package}/copyright"
        content[license] = (pathlib.Path(source, license).read_bytes(), 0o644)
    content["usr/share/doc/weft/LICENSE"] = (LICENSE.read_bytes(), 0o644)
    content["etc/passwd"] = (f"root:x:0:0::/:/sbin/nologin\nweft:x:{USER}:{USER}::/{DATA}:/sbin/nologin\n".encode(), 0o644)
    content["etc/group"] = (f"root:x:0:\nweft:x:{USER}:\n".encode(), 0o644)
    content["etc/nsswitch.conf"] = (b"hosts: files dns\n", 0o644)
    return content


def libraries(binary, emulator=()):
    """The paths of a program's shared libraries and of its dynamic loader."""
    result = run(*emulator, "-E", "LD_TRACE_LOADED_OBJECTS=1", binary) if emulator else run("ldd", binary)
    missing = re.findall(r"(\S+) => not found", result.stdout)
    if missing:
        sys.exit(f"{binary}: shared libraries are missing on this machine: {', '.join(missing)}")
    if result.returncode and "not a dynamic executable" not in result.stderr:
        sys.exit(f"{binary}: ldd: {result.stderr.strip()}")

    # The image has no ld.so.cache. This machine's may prefer the libraries of a compiler that is not Debian's.
    loader = re.search(r"^\s*(/\S+)", result.stdout, re.MULTILINE)
    if loader and not emulator:
        result = run(loader[1], "--inhibit-cache", "--list", os.path.abspath(binary))
        if result.returncode:
            sys.exit(f"{binary}: needs a library outside the system's folders: {result.stderr.strip()}")
    return re.findall(r"(?:^|=>)\s*(/\S+)", result.stdout, re.MULTILINE)


def package_of(path):
    """The Debian package that installed a file."""
    # Packages name a library below /lib or below /usr/lib, although both are the same directory.
    candidates = [path, "/usr" + path, path.removeprefix("/usr")]
    owner = re.match(r"([^:,\s]+)", run("dpkg-query", "--search", *candidates).stdout)
    if not owner:
        sys.exit(f"{path}: no Debian package installed this file, so that its license is unknown")
    return owner[1]


def run(*command):
    """Runs a command without environment variables such as LD_LIBRARY_PATH, which the image does not have either."""
    environment = {"PATH": os.environ["PATH"], "LC_ALL": "C"}
    return subprocess.run(command, env=environment, capture_output=True, text=True)


def tar(content, when):
    """The uncompressed layer."""
    folders = {str(parent) for path in [*content, DATA + "/x", "etc/weft.d/x", "tmp/x"]
               for parent in pathlib.PurePosixPath(path).parents} - {"."}
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=tarfile.PAX_FORMAT) as archive:
        for path in sorted(folders | set(content)):
            entry = tarfile.TarInfo(path)
            entry.mtime = when
            if path in content:
                data, entry.mode = content[path]
                entry.size = len(data)
                archive.addfile(entry, io.BytesIO(data))
                continue
            entry.type, entry.mode = tarfile.DIRTYPE, 0o755
            if path == DATA:
                entry.uid = entry.gid = USER
                entry.mode = 0o700
            if path == "tmp":
                entry.mode = 0o1777
            archive.addfile(entry)
    return out.getvalue()


def config(layer, architecture, version, created):
    return {
        "created": created,
        "architecture": architecture,
        "os": "linux",
        "config": {
            "User": f"{USER}:{USER}",
            "ExposedPorts": {port: {} for port in ("8300/tcp", "8500/tcp", "8502/tcp", "8600/tcp", "8600/udp")},
            # With a read-only root file system, this is the only writable directory.
            "Env": ["PATH=/usr/bin", f"TMPDIR=/{DATA}"],
            "Entrypoint": ["/usr/bin/weft", "container", "--"],
            # The same default as in Consul's image: a dev agent to try out.
            "Cmd": ["agent", "--dev", "--client", "0.0.0.0"],
            "Volumes": {"/" + DATA: {}},
            "WorkingDir": "/",
            "StopSignal": "SIGTERM",
            "Labels": {
                "org.opencontainers.image.title": "weft",
                "org.opencontainers.image.description": "A service mesh in one binary",
                "org.opencontainers.image.licenses": "Apache-2.0",
                "org.opencontainers.image.version": version,
                "org.opencontainers.image.created": created,
            },
        },
        "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]},
        "history": [{"created": created, "created_by": "deploy/image/image.py"}],
    }


def write(directory, layer, architecture, version, when):
    """Writes the OCI layout and replaces an older one."""
    if directory.exists():
        shutil.rmtree(directory)
    blobs = directory / "blobs/sha256"
    blobs.mkdir(parents=True)

    def blob(data, kind):
        digest = hashlib.sha256(data).hexdigest()
        (blobs / digest).write_bytes(data)
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": f"sha256:{digest}", "size": len(data)}

    created = datetime.datetime.fromtimestamp(when, datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")
    manifest = blob(encoded({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": blob(encoded(config(layer, architecture, version, created)), "config.v1+json"),
        "layers": [blob(gzip.compress(layer, 6, mtime=0), "layer.v1.tar+gzip")],
    }), "manifest.v1+json")
    manifest["platform"] = {"os": "linux", "architecture": architecture}
    # The tag X.Y is for releases only, not for pre-releases such as 1.2.0-rc.1.
    tags = [version] + re.findall(r"^(\d+\.\d+)\.\d+$", version)
    manifests = [manifest | {"annotations": {"org.opencontainers.image.ref.name": tag}} for tag in tags]
    (directory / "index.json").write_bytes(encoded({"schemaVersion": 2, "manifests": manifests}))
    (directory / "oci-layout").write_bytes(encoded({"imageLayoutVersion": "1.0.0"}))


def encoded(value):
    return json.dumps(value, sort_keys=True, separators=(",", ":")).encode()


if __name__ == "__main__":
    if len(sys.argv) not in (3, 4):
        sys.exit("usage: image.py WEFT DIRECTORY [SYSTEM]")
    try:
        main(*sys.argv[1:])
    except OSError as error:
        sys.exit(f"{error.filename}: {error.strerror}")
