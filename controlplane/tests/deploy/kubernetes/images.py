"""Writes the container images of the test cluster as archives for containerd: images.py WEFT ENVOY BUSYBOX DIRECTORY

test/weft:1 has the content and the settings of weft's image, test/envoy:1 has Envoy, test/pause:1 has BusyBox, and
test/app:1 has BusyBox and curl. test/released:1 is the image of the binary WEFT_RELEASED, if that variable is set.
"""
import hashlib
import io
import os
import pathlib
import shutil
import sys
import tarfile

sys.path.insert(0, str(pathlib.Path(__file__).parents[4] / "deploy/image"))
import image  # noqa: E402


def main(weft, envoy, busybox, directory):
    directory = pathlib.Path(directory)
    directory.mkdir(parents=True, exist_ok=True)
    write(directory, "weft", image.files(weft))
    if released := os.environ.get("WEFT_RELEASED"):
        write(directory, "released", image.files(released))
    write(directory, "envoy", programs(envoy, "usr/local/bin/envoy"), {"Env": ["PATH=/usr/local/bin"]})
    shell = programs(busybox, "bin/busybox")
    application = {"Entrypoint": ["/bin/busybox", "sh", "-c"], "Env": ["PATH=/bin"], "User": "1000"}
    write(directory, "app", shell | programs(shutil.which("curl"), "bin/curl"), application)
    write(directory, "pause", shell, {"Entrypoint": ["/bin/busybox", "sleep", "inf"]})


def programs(binary, path):
    """A program and its shared libraries, as files of an image."""
    sources = {library.lstrip("/"): library for library in image.libraries(binary)} | {path: binary}
    return {path: (pathlib.Path(source).read_bytes(), 0o755) for path, source in sources.items()}


def write(directory, name, content, settings=None):
    layer = image.tar(content, 0)
    config = image.config(layer, "amd64", "1", "1970-01-01T00:00:00Z")
    config["config"] = settings or config["config"]
    digest = hashlib.sha256(image.encoded(config)).hexdigest()
    manifest = [{"Config": f"{digest}.json", "RepoTags": [f"test/{name}:1"], "Layers": ["layer.tar"]}]
    files = {"manifest.json": image.encoded(manifest), f"{digest}.json": image.encoded(config), "layer.tar": layer}
    with tarfile.open(directory / f"{name}.tar", "w") as archive:
        for path, data in files.items():
            entry = tarfile.TarInfo(path)
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))


if __name__ == "__main__":
    main(*sys.argv[1:])
