//go:build !planted_noverify

package quorum

// confirm verifies with a majority of voters that this host is still the leader.
func (q *Quorum) confirm() error { return q.wait(q.raft.VerifyLeader) }
