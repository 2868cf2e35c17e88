# Mounts a capped volume, prints the name of its device and of the one with the cap, and removes the volume when the
# standard input is closed. So no device, mount or rule remains if the owner dies.
#
# Arguments: the image, the directory to mount on, the file system, and the directory of the throttle's rules.
set -eu
PATH=$PATH:/usr/sbin:/sbin
image=$1 at=$2 file_system=$3 rules=$4
lower= upper= sectors= requests=

remove() {
  set +e
  # The kernel keeps a loop device's rules and queue settings for its next user.
  for rule in ${lower:+bps iops}; do
    echo "$(cat "/sys/block/$lower/dev") 0" >"$rules/blkio.throttle.write_${rule}_device"
  done
  [ -z "$sectors" ] || echo "$sectors" >"/sys/block/$upper/queue/max_sectors_kb"
  [ -z "$requests" ] || echo "$requests" >"/sys/block/$upper/queue/nr_requests"
  ! mountpoint -q "$at" || umount --lazy "$at"
  rmdir "$at"
  # A device that is still in use is detached when its last file is closed.
  for device in $upper $lower; do losetup --detach "/dev/$device"; done
}
trap remove EXIT
trap '' INT TERM HUP PIPE

# Direct I/O keeps a second copy out of the page cache. Not every file system of an image supports it.
lower=$(losetup --find --show "$image")
lower=${lower#/dev/}
losetup --direct-io=on "/dev/$lower" 2>/dev/null || true
upper=$(losetup --find --show --direct-io=on "/dev/$lower")
upper=${upper#/dev/}

queue=/sys/block/$upper/queue
sectors=$(cat "$queue/max_sectors_kb")
requests=$(cat "$queue/nr_requests")
echo 256 >"$queue/max_sectors_kb"
echo 16 >"$queue/nr_requests"

# Both have their defaults, except that ext4 does not initialise itself in the background.
if [ "$file_system" = xfs ]; then
  mkfs.xfs -q -K "/dev/$upper" >&2
  mount -t xfs "/dev/$upper" "$at"
else
  mkfs.ext4 -q -E nodiscard,lazy_journal_init=1 "/dev/$upper" >&2
  mount -t ext4 -o noinit_itable "/dev/$upper" "$at"
fi
echo "$upper $lower"
read -r _ || true
