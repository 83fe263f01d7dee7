#!/bin/bash
# Runs Leasehold on the Node.js in its archive. Link to this file: a copy cannot find the rest.
# Not sh, which may drop variables such as `app.mode` from the environment of `leasehold run`.
leasehold_home=$(command -p readlink -f -- "$0") || exit
leasehold_home=${leasehold_home%/*/*}
if [ ! -e "$leasehold_home/runtime/node" ]; then
  echo "leasehold: cannot find $leasehold_home/runtime/node: unpack the whole archive, and link to its bin/leasehold" >&2
  exit 127
fi
# A flag on the command line would override the user's.
leasehold_flags=()
for leasehold_flag in --max-semi-space-size=64 --v8-pool-size=1; do
  [[ ${NODE_OPTIONS//_/-} == *"${leasehold_flag%=*}"* ]] || leasehold_flags+=("$leasehold_flag")
done
exec "$leasehold_home/runtime/node" "${leasehold_flags[@]}" "$leasehold_home/dist/cli/main.js" "$@"
