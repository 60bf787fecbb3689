// Package consensus tests the voters on simulated fleets (node/sim): elections, changes of the quorum,
// wrong clocks, feature levels, the audit trail, damaged disks, backups and recovery.
package consensus
