package year

// The damaged files of the year simulation.

import (
	"context"
	"os"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

const (
	anyDamage = "empty|half|zeros|missing"

	// The agent repairs these alone, whatever other faults there are. A name that ends in a slash or
	// hyphen stands for all files with that prefix.
	repairableFiles = filesWithSpares + "|gossip.keys|journal|parameters.sealed|keys/node.record|associations/list|associations/job-|facts/"
	filesWithSpares = "FORMAT|fleet.json|trust.json|peers.json|" +
		"keys/agent.key|keys/agent.crt|keys/quorum.key|keys/quorum.crt|keys/issuer.key|keys/issuer.crt"

	// These are destroyed together with their spares. Most then need an administrator.
	vitalFiles = "fleet.json|trust.json|peers.json|keys/agent.crt|keys/quorum.key|keys/issuer.crt|quorum/raft.db|quorum/store.uuid"
)

var yearDamage = []action{
	{name: "damage", weight: 4, arguments: anyHost + " " + repairableFiles + " " + anyDamage, do: disturbing((*year).damage)},
	{name: "destroy", weight: 1, arguments: anyHost + " " + vitalFiles + " " + anyDamage, do: (*year).destroy},
}

// damage cuts a host's power, damages a file, and starts the host again.
func (y *year) damage(args []string) error {
	host, name, how := args[0], args[1], args[2]
	if y.diskSpace(host).Bavail == 0 {
		return errSkipped // a new journal needs space
	}
	needsSpare := slices.Contains(strings.Split(filesWithSpares, "|"), name)
	if _, err := os.Stat(y.DataDir(host + "/" + sim.SpareOf(name))); needsSpare && err != nil {
		return errSkipped // the host has no such file, or last wrote it while its disk was full
	}
	testcheck.NoError(y.T, y.powerOff(args))

	isPrefix := strings.HasSuffix(name, "/") || strings.HasSuffix(name, "-")
	for _, file := range y.Files(host) {
		if file == name || (isPrefix && strings.HasPrefix(file, name)) {
			y.DamageFile(host, file, how)
		}
	}
	if err := y.powerOn(host); err != nil {
		y.violated("outage", "%s does not start with a damaged %s: %v", host, name, err)
	}
	return nil
}

// powerOn starts a host at once, and returns why its agent failed.
func (y *year) powerOn(host string) error {
	m := y.machine(host)
	y.world.Lock()
	m.off = false
	y.world.Unlock()

	m.startAt = time.Time{}
	y.supervise(m)
	return m.startErr
}

// destroy damages a file and its spare, and follows the hint. It first ends all other faults,
// because the hints need a quorum.
func (y *year) destroy(args []string) error {
	host, name, how := args[0], args[1], args[2]
	for _, other := range yearHosts {
		if _, known := y.model.certain("voter/"+other, y.Now()); !known {
			return errSkipped // a change of the voters may be unfinished
		}
	}
	testcheck.NoError(y.T, y.audit(nil))

	testcheck.NoError(y.T, y.powerOff(args))
	y.DamageFile(host, name, how)
	y.DamageFile(host, sim.SpareOf(name), how)
	if err := y.powerOn(host); err != nil {
		y.followHint(host, fleet.HintOf(err))
	} else if hint := y.VotingHint(host); hint != "" {
		y.followHint(host, hint)
	}

	y.insist("run a command after the repair", y.probe)
	if left := y.DamagedFiles(host); len(left) > 0 {
		y.violated("outage", "doctor still reports %+v", left)
	}
	return nil
}

func (y *year) followHint(host, hint string) {
	if match := sim.ReplaceVoterHint.FindStringSubmatch(hint); match != nil {
		other := slices.IndexFunc(yearHosts, func(name string) bool { return !slices.Contains(y.voters(), name) })
		y.pass(20 * time.Second) // until the other voters have a leader
		if err := y.replace([]string{match[1], yearHosts[other]}); err != nil {
			y.violated("outage", "cannot follow %q: %v", hint, err)
		}
		return
	}

	if !strings.Contains(hint, "fleet join --token-file") {
		y.violated("outage", "%s gives no usable hint: %q", host, hint)
		return
	}
	join := func(ctx context.Context, c *client.Client) error { return y.TryJoinWithNewToken(ctx, c, host, "") }
	y.insist("join with a new token", func() error { return y.as(admin, join) })
}
