"""../6e172285/common.py, for the files of this folder."""
import os

with open(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "6e172285", "common.py")) as file:
    exec(compile(file.read(), file.name, "exec"))
