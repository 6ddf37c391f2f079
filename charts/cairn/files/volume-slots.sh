#!/bin/sh
# Starts a SeaweedFS volume server with as many volume slots as leave room on its disk for vacuum.
#
#   volume-slots.sh DIRECTORY VOLUME_SIZE_MB weed volume ARGUMENTS...
#
# Vacuum copies a volume and starts only if the volume's whole size is free. -max=0 hands that space out as slots.
# -minFreeSpace does not help: it is checked only once a minute, and older masters skip the volumes that it makes read-only.
set -eu
directory=$1
volume_mb=$2
shift 2

# A volume takes writes until the master sees that it is full, so each slot gets 10 % more than the size limit.
slot_mb=$(((volume_mb * 11 + 9) / 10))
# Blocks reserved for root do not count. 2 % stays free, because SeaweedFS turns read-only below 1 %.
usable_mb=$(df -Pk "$directory" | awk 'END { printf "%d", ($3 + $4) / 1024 * 0.98 }')
reserve_mb=$slot_mb
# Existing volumes can be larger than a slot, for example after the size limit was lowered.
for volume in "$directory"/*.dat; do
  [ -e "$volume" ] || continue
  size_mb=$(($(stat -c %s "$volume") / 1048576 + 1))
  [ "$size_mb" -le "$slot_mb" ] || usable_mb=$((usable_mb - size_mb + slot_mb))
  [ "$size_mb" -le "$reserve_mb" ] || reserve_mb=$size_mb
done

slots=$(((usable_mb - reserve_mb) / slot_mb))
if [ "$slots" -lt 1 ]; then
  echo "$directory cannot hold one volume of $volume_mb MB and the vacuum reserve. Enlarge the disk or lower volumeSizeLimitMB." >&2
  slots=1
fi
exec "$@" "-max=$slots"
