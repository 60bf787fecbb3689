// Package faults kills and pauses real fleet processes at exact steps and checks the outcome.
// Its tests mirror TestKillTable and TestHistories in node/systemtest, which run in simulation,
// but use a real kernel, disk and signals. They have the build tag "faults", use loopback
// addresses, and run with "make test-faults".
//
// Tests that also have the tag "disks" put voters' data on simulated disks that fail or lose
// power on demand (scripts/faults/disk, a separate module). They require root and /dev/fuse,
// and run with "make test-faults-disks".
package faults
