#!/usr/bin/env bash
# `set_up.sh FOLDER` makes FOLDER/python: a command that runs CPython for Windows under Wine, with the locked packages.
# It needs Debian 12 on x86-64, micromamba and pip.
#
# Where Wine 8 is not Windows:
# * A writer that waits for SQLite's blocking lock never gets it; conftest.py lets it poll.
# * Locked bytes can be read, `st_ctime` is not the time of creation, and `realpath` turns a share into drive Z:.
# * `os.symlink` does nothing, and libpq prints "unrecognized win32 error code: 127".
set -euo pipefail
mkdir -p "${1:?usage: set_up.sh FOLDER}"
folder=$(realpath "$1")
here=$(realpath "$(dirname "$0")")
lock=$here/../../constraints.txt
command -v micromamba >/dev/null || { echo "CPython for Windows comes from conda-forge: install micromamba" >&2; exit 2; }
cd "$folder"

if ! command -v wine >/dev/null || ! command -v objcopy >/dev/null; then
  as_root=$([ "$(id -u)" -eq 0 ] || echo sudo)
  $as_root apt-get update -qq
  $as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends wine wine64 binutils
fi

# 3.14 is the newest build for Windows that we could get from conda-forge. With 3.15, delete new_names.py
# and the copy in under_wine.py.
[ -e cpython/python.exe ] || micromamba create -y -q --platform win-64 -p "$folder/cpython" -c conda-forge python=3.14
rm -rf cpython/lib cpython/bin  # a pip for Linux; Windows takes "lib" and "Lib" for one name

# Python does without these functions, which Wine 8 lacks.
rm -f cpython/DLLs/_wmi.pyd
echo 'import _winapi; del _winapi.CopyFile2' >cpython/Lib/sitecustomize.py
cat "$here/new_names.py" >>cpython/Lib/sitecustomize.py

# pip judges markers by this machine, so what only Windows needs is named: cffi, colorama, tzdata.
python3 -m pip install -q --no-compile --no-warn-conflicts --upgrade --constraint "$lock" \
  --platform win_amd64 --python-version 3.14 --only-binary :all: --target cpython/Lib/site-packages \
  aiohttp anyio apsw ifaddr msgpack msgspec typing-extensions yarl zeroconf cffi colorama tzdata \
  click rich nats-py cryptography 'psycopg[binary]' aiosqlite 'sqlalchemy[asyncio]' hypothesis pytest psutil

# Wheels built with Rust get random bytes from a library that Wine 8 lacks. This one forwards the call to RtlGenRandom.
printf 'LIBRARY bcryptprimitives.dll\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n' >forward.def
as -o empty.o /dev/null
objcopy -O pe-x86-64 empty.o
ld -m i386pep --shared -e 0 -o cpython/bcryptprimitives.dll forward.def empty.o
rm forward.def empty.o

cat >settings <<'END'
export WINEPREFIX="$folder/prefix" WINEDEBUG=-all WINEDLLOVERRIDES="mscoree,mshtml,winedbg.exe=" LC_ALL=C.UTF-8
export WINEPATH="Z:$folder/cpython/Library/bin"
END
cat >python <<'END'
#!/usr/bin/env bash
folder=$(dirname "$(realpath "$0")")
. "$folder/settings"
exec wine "$folder/cpython/python.exe" "$@"
END
chmod +x python

. ./settings
wine wineboot --init </dev/null >/dev/null 2>&1
wine winecfg -v win10 </dev/null >/dev/null 2>&1
mkdir -p "$WINEPREFIX/dosdevices/unc/127.0.0.1/share"  # a local folder that programs see as \\127.0.0.1\share
