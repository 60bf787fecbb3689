// A module of its own: what makes disks sick must not reach the program.
module fleet/scripts/faults/disk

go 1.27.0

require github.com/hanwen/go-fuse/v2 v2.12.1

require golang.org/x/sys v0.51.0 // indirect
