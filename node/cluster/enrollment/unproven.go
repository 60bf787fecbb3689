package enrollment

// A state that cannot be proven is restored whole, because honest fleets have such states too.
// The operator sees what is unproven before confirming, and can pause automation to review it.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"fleet/node/cluster/backup"
	"fleet/node/identity"
	"fleet/raftfsm"
)

// UnconfirmedFile exists in a new voter's data directory until its state is confirmed.
const UnconfirmedFile = "unconfirmed"

// currentTrust returns newest, or nil if the root key file shows that it has been replaced.
func currentTrust(newest *identity.Trust, file *identity.RootKeyFile) *identity.Trust {
	if file.TrustShown > newest.Version || file.Epoch > newest.Epoch {
		return nil
	}
	return newest
}

// DescribeUnproven describes what the writer of a backup could have invented. current is the fleet's
// newest trust.json, or nil if that is not available.
func DescribeUnproven(b *backup.Backup, current *identity.Trust) []string {
	var found []string
	if problem := b.SignerProblem(current); problem != "" {
		found = append(found, fmt.Sprintf("the backup and its dates, signed by %s: %s", b.Signer(), problem))
	}
	return append(found, raftfsm.Unproven(b.State().View, current)...)
}

// unprovenInLog describes what the leader could have invented in a voter's state. A new voter
// has nothing to compare its first snapshot with. Until other voters confirm its state, it
// needs the same review as a backup.
func unprovenInLog(dir *Dir, state *raftfsm.FSM, current *identity.Trust) []string {
	_, err := os.Stat(dir.File(UnconfirmedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return raftfsm.Unproven(state.Store().View, current)
}
