package upgradestep

// This file downloads the binary that an upgrade order names. At first only the voters, the servers that
// hold the fleet's state, have it. Every host serves the binary that it runs, so each upgraded host takes
// load off the voters. A download proceeds in rounds, each of which tries a few hosts and then the voters.

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"fleet/node/feature/upgrade"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/upgradeorder"
)

// Limits of a download. Each is extended by fleet.BinaryTime, the time that the transfer takes at
// the lowest supported rate.
const (
	fetchRounds = 40               // passes over the sources
	fetchTime   = 15 * time.Minute // for all rounds together
	hostGrace   = 20 * time.Second // for one attempt with an ordinary host
	voterGrace  = 10 * time.Minute // for one attempt with a voter
)

// maxPause is the longest wait between two rounds of a download.
const maxPause = 20 * time.Second

// fetch downloads a binary from hosts that may already run it, or else from the voters. It
// retries with backoff: in a large fleet all sources are busy at first, but each upgraded host
// becomes a source.
func (u *Upgrader) fetch(ctx context.Context, o upgradeorder.Order, want upgradeorder.Program, consume func(io.Reader) error) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTime+fleet.BinaryTime(want.Size))
	defer cancel()

	lastErrors := map[fleet.NodeID]error{}
	rounds := fetchRounds + int(fleet.BinaryTime(want.Size)/maxPause)
	for round := range rounds {
		for _, target := range u.sources(o) {
			err := u.fetchFrom(ctx, target, want, consume)
			if err == nil {
				u.log.Info("downloaded the new binary", "peer", target.Node, "sha256", want.Digest)
				return nil
			}
			if upgrade.IsDiskError(err) {
				return err
			}
			lastErrors[target.Node] = err
			u.log.Debug("failed to download the new binary", "peer", target.Node, "err", err)
		}

		if !sleep.For(ctx, pauseAfterRound(round)) {
			break
		}
	}
	return u.downloadError(lastErrors)
}

// pauseAfterRound grows with each round. Half of it is random, so that hosts do not retry together.
func pauseAfterRound(round int) time.Duration {
	pause := min(time.Duration(round+1)*time.Second, maxPause)
	return pause/2 + rand.N(pause/2)
}

// downloadError reports only the voters' errors. Other hosts are expected to fail until they have upgraded.
func (u *Upgrader) downloadError(lastErrors map[fleet.NodeID]error) error {
	var failures []error
	for _, v := range u.host.Voters() {
		if err := lastErrors[v]; err != nil {
			failures = append(failures, err)
		}
	}
	return fleet.Errorf(fleet.Unavailable, "cannot download the binary from any host: %w", errors.Join(failures...))
}

// candidateHosts picks a few other hosts that may already run the new binary: up to two of those
// that the order names, and one from the whole fleet. The choice is random, to spread the load.
func (u *Upgrader) candidateHosts(o upgradeorder.Order, voters []fleet.NodeID) []fleet.NodeID {
	const maxNamed = 2
	hosts := u.shuffleOthers(slices.Clone(o.Sources))
	hosts = hosts[:min(len(hosts), maxNamed)]

	extra := u.host.AnyHost()
	if extra == "" || extra == u.host.ID() {
		return hosts
	}
	if slices.Contains(hosts, extra) || slices.Contains(voters, extra) {
		return hosts
	}
	return append(hosts, extra)
}

// shuffleOthers returns ids without this host, in random order. It modifies ids.
func (u *Upgrader) shuffleOthers(ids []fleet.NodeID) []fleet.NodeID {
	ids = slices.DeleteFunc(ids, func(id fleet.NodeID) bool { return id == u.host.ID() })
	rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	return ids
}

// sources returns the hosts to try in one round, in order. The voters come last, so that they need
// not serve the whole fleet.
func (u *Upgrader) sources(o upgradeorder.Order) []rpc.Target {
	voters := u.shuffleOthers(u.host.Voters())

	var all []rpc.Target
	for _, id := range u.candidateHosts(o, voters) {
		if !slices.Contains(voters, id) {
			all = append(all, rpc.Agent(id))
		}
	}
	if u.host.CommittedState() != nil { // a quorum member may have the binary in its own blob store
		all = append(all, rpc.QuorumHost(u.host.ID()))
	}
	for _, id := range voters {
		all = append(all, rpc.QuorumHost(id))
	}
	return all
}

func (u *Upgrader) fetchFrom(ctx context.Context, from rpc.Target, want upgradeorder.Program, consume func(io.Reader) error) (err error) {
	if from.Node == u.host.ID() {
		r, err := u.host.Blobs().Get(want.Digest)
		if err != nil {
			return err
		}
		return errors.Join(consume(r), r.Close())
	}

	grace := voterGrace
	if from.Role == fleet.RoleAgent {
		grace = hostGrace
	}
	ctx, cancel := context.WithTimeout(ctx, grace+fleet.BinaryTime(want.Size))
	defer cancel()
	r, err := rpc.MethodFetchProgram.Call(ctx, u.host.RPC(), from, rpc.BlobHead{Digest: want.Digest, Size: want.Size}, nil)
	if err != nil {
		return err
	}
	return errors.Join(consume(r), r.Close())
}
