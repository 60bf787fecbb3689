package consensus

// These tests damage each file of a data directory, and then do only what the hints say.

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

var replacesHint = regexp.MustCompile(`fleet activation create --replaces (mi-\w+)`)

// A damageFixture is a fleet with a host whose files are damaged again and again.
type damageFixture struct {
	*sim.Fleet
	victim   string
	isVoter  bool
	commands []fleet.CommandID
}

// standIn is the host that replaces a damaged voter.
const standIn = "n4"

func newDamageFixture(t *testing.T, voters int, victim string) *damageFixture {
	f := &damageFixture{Fleet: sim.New(t, voters, 1), victim: victim}
	f.isVoter = f.Nodes[victim].Voter() != nil
	f.runEverywhere()
	time.Sleep(time.Minute) // until the hosts have saved their peers and reported their inventory
	if found := enrollment.Examine(t.Context(), f.DataDir(victim)); len(found) > 0 {
		t.Errorf("a healthy host has the damage %+v, want none", found)
	}
	return f
}

// runEverywhere checks that all hosts run a new command, and that the victim has repeated none.
func (f *damageFixture) runEverywhere() {
	c := f.Client()
	defer c.Close()
	id := f.Send(c)
	if states := f.CheckInvariants(id); states[fleet.Success] != len(f.Hosts) {
		f.T.Fatalf("a command ended with %v, want %d successes", states, len(f.Hosts))
	}

	f.commands = append(f.commands, id)
	for _, id := range f.commands {
		if runs := f.TimesRun(id, f.victim); runs != 1 {
			f.T.Fatalf("%s ran command %s %d times, want once", f.victim, id, runs)
		}
	}
}

// survive damages files of the victim, and checks that it recovers. It returns the hint that it had to follow.
func (f *damageFixture) survive(how string, names ...string) (hint string) {
	f.T.Log(how, names)
	trustBefore := f.Nodes[f.victim].Trust()
	f.Crash(f.victim)
	for _, name := range names {
		f.DamageFile(f.victim, name, how)
	}
	problems := f.DamagedFiles(f.victim)

	err := f.TryStart(f.victim)
	if err != nil {
		hint = fleet.HintOf(err)
	} else {
		hint = f.VotingHint(f.victim)
	}
	if err != nil || hint != "" {
		if len(problems) == 0 && !errors.Is(err, enrollment.ErrNotEnrolled) {
			f.T.Errorf("doctor finds nothing, want the problem that the agent reports: %v; %s", err, hint)
		}
		f.follow(hint)
	}

	f.AwaitReady(f.victim)
	time.Sleep(10 * time.Second) // a new journal needs the voters' time
	if f.isVoter {
		f.restoreVote()
	}
	f.runEverywhere()

	if after := f.Nodes[f.victim].Trust(); trustBefore.Replaces(after) {
		f.T.Fatalf("the host went back to version %d of trust.json, want at least %d", after.Version, trustBefore.Version)
	}
	if left := f.DamagedFiles(f.victim); len(left) > 0 {
		f.T.Fatalf("doctor still reports %+v, want nothing", left)
	}
	return hint
}

// follow runs the commands in a hint, and starts the agent.
func (f *damageFixture) follow(hint string) {
	f.T.Log("  following:", hint)
	if strings.Contains(hint, "stop the agent, and run here: fleet quorum recover --root-key FILE --force") {
		const force = true
		time.Sleep(time.Minute) // the log must outlast the time in which the agent runs without voting
		f.Crash(f.victim)
		_, err := f.TryRecover(f.victim, force)
		testcheck.NoError(f.T, err)
		f.Start(f.victim)
		return
	}

	f.AwaitLeaderOtherThan(f.victim)
	c := f.Client()
	defer c.Close()
	if match := sim.ReplaceVoterHint.FindStringSubmatch(hint); match != nil {
		f.swapVoter(c, match[1], standIn)
	}
	if strings.Contains(hint, "fleet join") {
		replaces := ""
		if match := replacesHint.FindStringSubmatch(hint); match != nil {
			replaces = match[1]
		}
		testcheck.NoError(f.T, f.TryJoinWithNewToken(f.T.Context(), c, f.victim, replaces))
	}
	if f.Nodes[f.victim] == nil {
		f.Start(f.victim)
	}
}

func (f *damageFixture) swapVoter(c *client.Client, old, by string) {
	const compromised = false
	f.ChangeQuorum(c, f.PlanReplacement(c, old, by, compromised))
	f.Await(time.Minute, old+" has left the quorum", func() bool {
		return f.Nodes[old] == nil || f.Nodes[old].QuorumRole.Retired.Load() != nil
	})
}

// restoreVote makes the victim a voter again if it was replaced, and checks that it has every command.
func (f *damageFixture) restoreVote() {
	n := f.Nodes[f.victim]
	if !n.Trust().HasVoter(n.ID()) {
		c := f.Client()
		defer c.Close()
		f.swapVoter(c, standIn, f.victim)
	}
	for _, id := range f.commands {
		f.Await(time.Minute, "the voter has command "+string(id), func() bool {
			v := n.Voter()
			return v != nil && v.Store().Command(id) != nil
		})
	}
}

// A host repairs damaged files by itself. Only if trust.json or its key is lost together with the
// spare copy does it need to join again, and its hint says how.
func TestDamagedFiles(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newDamageFixture(t, 1, "n2")
		defer f.StopAll()
		f.Files("n1") // checks that each of a voter's files has a rule for its repair

		for _, tc := range []struct {
			how   string
			names []string
			hint  string
		}{
			{"half", []string{"journal"}, "^$"},
			{"zeros", []string{"FORMAT", "fleet.json", "trust.json", "peers.json", "keys/agent.key", "keys/agent.crt"}, "^$"},
			{"empty", []string{"peers.json", sim.SpareOf("peers.json")}, "^$"},
			{"half", []string{"keys/agent.crt", sim.SpareOf("agent.crt")}, "^$"},
			{"missing", []string{"trust.json", sim.SpareOf("trust.json")}, "fleet join"},
			{"empty", []string{"keys/agent.key", sim.SpareOf("agent.key")}, "--replaces"},
		} {
			if hint := f.survive(tc.how, tc.names...); !regexp.MustCompile(tc.hint).MatchString(hint) {
				t.Errorf("%v needed the hint %q, want %q", tc.names, hint, tc.hint)
			}
		}
	})
}

// Each file of a host and of a voter suffers each kind of damage, first alone and then with its spare
// copy. Damage to one file needs no operator, unless the file is in the quorum store.
func TestEveryFileDamaged(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, how := range sim.KindsOfDamage {
		t.Run("host/"+how, func(t *testing.T) { damageEveryFile(t, 1, "n2", how) })
		t.Run("voter/"+how, func(t *testing.T) { damageEveryFile(t, 3, "n2", how) })
	}
}

func damageEveryFile(t *testing.T, voters int, victim, how string) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newDamageFixture(t, voters, victim)
		defer f.StopAll()

		names := f.Files(victim)
		for _, name := range names {
			hint := f.survive(how, name)
			if hint != "" && !strings.HasPrefix(name, "quorum/") {
				t.Errorf("%s needed the hint %q, want an automatic repair", name, hint)
			}
		}
		for _, name := range names {
			if spare := sim.SpareOf(name); spare != name && slices.Contains(names, spare) {
				f.survive(how, name, spare)
			}
		}
	})
}

// The only voter has no other voter to ask, and its log is the only one.
func TestOnlyVoterWithDamagedFiles(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newDamageFixture(t, 1, "n1")
		defer f.StopAll()

		f.survive("zeros", "trust.json", "keys/agent.key", "keys/quorum.key", "keys/issuer.key")
		for _, name := range []string{
			"fleet.json", "peers.json", "keys/agent.crt", "keys/quorum.crt", "keys/quorum.key", "keys/issuer.crt", "keys/issuer.key",
		} {
			f.survive("empty", name, sim.SpareOf(name))
		}
	})
}
