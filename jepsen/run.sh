#!/bin/sh
# Builds the fault tests and runs them: docs/internals/fault-tests.md, or --help.
set -eu
root=$(cd "$(dirname "$0")/.." && pwd)
out=$root/build/jepsen

for tool in go gcc ip ss nft; do
    command -v "$tool" >/dev/null && continue
    echo "jepsen: $tool is missing; install Go, and the rest with 'sh deploy/setup deps full'" >&2
    exit 2
done
echo 'building the harness' >&2
mkdir -p "$out"
for library in faulty_clock faulty_disk faulty_power faulty_ring; do
    gcc -shared -fPIC -O1 -o "$out/$library.new" "$root/tests/moonlib/$library.c" -luring
    mv "$out/$library.new" "$out/$library.so" # another run may be loading it
done
(cd "$root/jepsen" && go build -buildvcs=false -o "$out/jepsen" .)

export MOON_BIN="${MOON_BIN:-$root/build/release/moon}"
export MOONCTL_BIN="${MOONCTL_BIN:-$root/build/release/moonctl}"
export MOON_PLANTED_BIN="${MOON_PLANTED_BIN:-$root/build/asan/moon}"
exec "$out/jepsen" "$@"
