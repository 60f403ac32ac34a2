"""Makes the images of compose.yaml from this host's Debian packages, like the tutorial's test."""

import sys
import sysconfig
from importlib import import_module
from pathlib import Path

HERE = Path(__file__).resolve().parent
PACKAGES = Path("/usr/lib/python3/dist-packages")


def python_files():
    """The standard library, and each package of which the shop loads a module."""
    for name in ("flask", "gunicorn.app.wsgiapp", "psycopg2"):
        import_module(name)
    roots = {Path(sysconfig.get_path("stdlib"))}
    for module in list(sys.modules.values()):
        path = Path(getattr(module, "__file__", None) or "/")
        if path.is_relative_to(PACKAGES):
            roots.add(PACKAGES / path.relative_to(PACKAGES).parts[0])
    found = (path for root in roots for path in [root, *root.rglob("*")])
    return {path for path in found if path.suffix in (".py", ".pyc", ".so") and path.is_file()}


def main():
    sys.path.append(str(HERE.parent / "tutorial"))
    images = import_module("images")
    images.postgres()
    files = python_files()
    compiled = {path for path in files if path.suffix == ".so"}
    images.make(
        "orch-test-shop:latest",
        files - compiled,
        ["/usr/bin/python3", *compiled],
        {"app/shop.py": (HERE / "shop.py").read_text()},
        ["ENV PATH=/usr/bin:/bin", "WORKDIR /app"],
    )


if __name__ == "__main__":
    main()
