"""Writes the images of the suite's pods as archives for containerd: echo_images.py PROGRAMS DIRECTORY"""
import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))
import images

programs, directory = map(pathlib.Path, sys.argv[1:])
for name, program, command in [("echo-basic", "echo-basic", ["server"]), ("echo-advanced", "echo", ["client", "serve"])]:
    content = {f"bin/{command[0]}": ((programs / program).read_bytes(), 0o755)}
    images.write(directory, name, content, {"Entrypoint": command, "Env": ["PATH=/bin"], "User": "1000"})
