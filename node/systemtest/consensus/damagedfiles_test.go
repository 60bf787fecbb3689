package node

// These tests damage each file of a data directory, and then do only what the hints say.

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/ssm"
)

var kindsOfDamage = []string{"empty", "half", "zeros", "missing"}

// damageFile applies one of kindsOfDamage, and reports whether the file existed.
func (b *simulation) damageFile(host, name, how string) bool {
	file := filepath.Join(b.data(host), name)
	content, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return false
	}
	testcheck.NoError(b.t, err)

	switch how {
	case "empty":
		err = os.Truncate(file, 0)
	case "half":
		err = os.Truncate(file, int64(len(content)/2))
	case "zeros":
		err = os.WriteFile(file, make([]byte, len(content)), 0o600)
	case "missing":
		err = os.Remove(file)
	}
	testcheck.NoError(b.t, err)
	return true
}

func spareOf(name string) string { return "keys/spare/" + path.Base(name) }

// filesOf lists a host's files, and fails the test for one without a rule.
func (b *simulation) filesOf(host string) (names []string) {
	_, others, err := enrollment.Contents(b.data(host))
	testcheck.NoError(b.t, err)
	if len(others) > 0 {
		b.t.Errorf("%s has files without a rule in node/cluster/enrollment/filerules.go: %v", host, others)
	}

	err = fs.WalkDir(os.DirFS(b.data(host)), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			names = append(names, name)
		}
		return err
	})
	testcheck.NoError(b.t, err)
	return names
}

// problemsOf returns the files that "fleet doctor" reports as problems.
func (b *simulation) problemsOf(host string) []enrollment.Damage {
	found := enrollment.Examine(b.t.Context(), b.data(host))
	return slices.DeleteFunc(found, func(d enrollment.Damage) bool { return d.Stops == enrollment.StopsNothing })
}

// votingHint returns what "fleet status" advises on a voter that does not vote, or "".
func (b *simulation) votingHint(host string) string {
	for _, w := range b.nodes[host].LocalStatus().Warnings {
		if w.Code == fleet.WarnQuorumStore {
			return w.Remedy
		}
	}
	return ""
}

// joinWithNewToken does what "fleet activation create" and "fleet join" do.
func (b *simulation) joinWithNewToken(ctx context.Context, c *client.Client, host, replaces string) error {
	leader := b.awaitLeader("")
	trust := b.nodes[leader].Trust()
	code := identity.NewCodeWithFloor(trust.Floor())
	key := code.Key().Public()
	var created ssm.CreateActivationResult
	request := ssm.CreateActivationRequest{RegistrationLimit: 1, PublicKey: key[:], Replaces: replaces}
	if err := c.Call(ctx, "CreateActivation", request, &created); err != nil {
		return err
	}
	token := identity.JoinToken{
		Root:       fleet.Sum(b.nodes[leader].self.Info().RootKey),
		RootPin:    trust.Succession.Pin(),
		Activation: fleet.ActivationID(created.ActivationId),
		Code:       code,
		Addresses:  []string{b.addr(leader)},
	}

	o := enrollment.RepairOptions{DataDir: b.data(host), Now: b.clock(host), Dial: b.hosts[host].DialContext}
	if damage := enrollment.FirstWithImpact(enrollment.StopsAgent, enrollment.Repair(ctx, o)); damage != nil && damage.NeedsToken() {
		if err := enrollment.RepairWithToken(ctx, o, token); err != nil {
			return err
		}
	}
	if enrolled, err := enrollment.ReadEnrolledFleet(o.DataDir); err != nil || enrolled != nil {
		return err
	}
	_, err := enrollment.Join(ctx, enrollment.JoinOptions{
		DataDir: o.DataDir, Token: token, NodeName: host, Advertise: b.addr(host), Now: o.Now, Dial: o.Dial,
	})
	return err
}

var (
	replaceVoterHint = regexp.MustCompile(`fleet quorum replace (\S+) OTHER --root-key FILE`)
	replacesHint     = regexp.MustCompile(`fleet activation create --replaces (mi-\w+)`)
)

// A damageFixture is a fleet with a host whose files are damaged again and again.
type damageFixture struct {
	*simulation
	victim   string
	isVoter  bool
	commands []fleet.CommandID
}

// standIn is the host that replaces a damaged voter.
const standIn = "n4"

func newDamageFixture(t *testing.T, voters int, victim string) *damageFixture {
	f := &damageFixture{simulation: newSimulation(t, voters, 1), victim: victim}
	f.isVoter = f.nodes[victim].voter.Load() != nil
	f.runEverywhere()
	time.Sleep(time.Minute) // until the hosts have saved their peers and reported their inventory
	if found := enrollment.Examine(t.Context(), f.data(victim)); len(found) > 0 {
		t.Errorf("a healthy host has damage: %+v", found)
	}
	return f
}

// runEverywhere checks that all hosts run a new command, and that the victim has repeated none.
func (f *damageFixture) runEverywhere() {
	c := f.client()
	defer c.Close()
	id := f.mustSend(c)
	if states := f.checkInvariants(id); states[fleet.Success] != len(f.hosts) {
		f.t.Fatalf("a command ended with %v", states)
	}

	f.commands = append(f.commands, id)
	for _, id := range f.commands {
		if runs := f.ran(id, f.victim); runs != 1 {
			f.t.Fatalf("%s ran %d times", id, runs)
		}
	}
}

// survive damages files of the victim, and checks that it recovers. It returns the hint that it had to follow.
func (f *damageFixture) survive(how string, names ...string) (hint string) {
	f.t.Log(how, names)
	trustBefore := f.nodes[f.victim].Trust()
	f.crash(f.victim)
	for _, name := range names {
		f.damageFile(f.victim, name, how)
	}
	problems := f.problemsOf(f.victim)

	err := f.tryStart(f.victim)
	if err != nil {
		hint = fleet.HintOf(err)
	} else {
		hint = f.votingHint(f.victim)
	}
	if err != nil || hint != "" {
		if len(problems) == 0 && !errors.Is(err, enrollment.ErrNotEnrolled) {
			f.t.Errorf("doctor finds nothing, but the agent reports: %v; %s", err, hint)
		}
		f.follow(hint)
	}

	f.ready(f.victim)
	time.Sleep(10 * time.Second) // a new journal needs the voters' time
	if f.isVoter {
		f.restoreVote()
	}
	f.runEverywhere()

	if trustBefore.Replaces(f.nodes[f.victim].Trust()) {
		f.t.Fatal("the host went back to an older trust.json")
	}
	if left := f.problemsOf(f.victim); len(left) > 0 {
		f.t.Fatalf("doctor still reports %+v", left)
	}
	return hint
}

// follow runs the commands in a hint, and starts the agent.
func (f *damageFixture) follow(hint string) {
	f.t.Log("  following:", hint)
	if strings.Contains(hint, "stop the agent, and run here: fleet quorum recover --root-key FILE --force") {
		const force = true
		time.Sleep(time.Minute) // the log must outlast the time in which the agent runs without voting
		f.crash(f.victim)
		_, err := f.recover(f.victim, force)
		testcheck.NoError(f.t, err)
		f.start(f.victim)
		return
	}

	f.awaitLeader(f.victim)
	c := f.client()
	defer c.Close()
	if match := replaceVoterHint.FindStringSubmatch(hint); match != nil {
		f.swapVoter(c, match[1], standIn)
	}
	if strings.Contains(hint, "fleet join") {
		replaces := ""
		if match := replacesHint.FindStringSubmatch(hint); match != nil {
			replaces = match[1]
		}
		testcheck.NoError(f.t, f.joinWithNewToken(f.t.Context(), c, f.victim, replaces))
	}
	if f.nodes[f.victim] == nil {
		f.start(f.victim)
	}
}

func (f *damageFixture) swapVoter(c *client.Client, old, by string) {
	const compromised = false
	f.mustChange(c, f.replaceVoter(c, old, by, compromised))
	f.wait(time.Minute, old+" has left the quorum", func() bool {
		return f.nodes[old] == nil || f.nodes[old].quorumRole.Retired.Load() != nil
	})
}

// restoreVote makes the victim a voter again if it was replaced, and checks that it has every command.
func (f *damageFixture) restoreVote() {
	n := f.nodes[f.victim]
	if !n.Trust().HasVoter(n.ID()) {
		c := f.client()
		defer c.Close()
		f.swapVoter(c, standIn, f.victim)
	}
	for _, id := range f.commands {
		f.wait(time.Minute, "the voter has command "+string(id), func() bool {
			v := n.voter.Load()
			return v != nil && v.Store().Command(id) != nil
		})
	}
}

func TestDamagedFiles(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newDamageFixture(t, 1, "n2")
		defer f.stopAll()
		f.filesOf("n1")

		for _, tc := range []struct {
			how   string
			names []string
			hint  string
		}{
			{"half", []string{"journal"}, "^$"},
			{"zeros", []string{"FORMAT", "fleet.json", "trust.json", "peers.json", "keys/agent.key", "keys/agent.crt"}, "^$"},
			{"empty", []string{"peers.json", spareOf("peers.json")}, "^$"},
			{"half", []string{"keys/agent.crt", spareOf("agent.crt")}, "^$"},
			{"missing", []string{"trust.json", spareOf("trust.json")}, "fleet join"},
			{"empty", []string{"keys/agent.key", spareOf("agent.key")}, "--replaces"},
		} {
			if hint := f.survive(tc.how, tc.names...); !regexp.MustCompile(tc.hint).MatchString(hint) {
				t.Errorf("%v needed the hint %q, want %q", tc.names, hint, tc.hint)
			}
		}
	})
}

func TestEveryFileDamaged(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, how := range kindsOfDamage {
		t.Run("host/"+how, func(t *testing.T) { damageEveryFile(t, 1, "n2", how) })
		t.Run("voter/"+how, func(t *testing.T) { damageEveryFile(t, 3, "n2", how) })
	}
}

func damageEveryFile(t *testing.T, voters int, victim, how string) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newDamageFixture(t, voters, victim)
		defer f.stopAll()

		names := f.filesOf(victim)
		for _, name := range names {
			hint := f.survive(how, name)
			if hint != "" && !strings.HasPrefix(name, "quorum/") {
				t.Errorf("%s was not repaired automatically", name)
			}
		}
		for _, name := range names {
			if spare := spareOf(name); spare != name && slices.Contains(names, spare) {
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
		defer f.stopAll()

		f.survive("zeros", "trust.json", "keys/agent.key", "keys/quorum.key", "keys/issuer.key")
		for _, name := range []string{
			"fleet.json", "peers.json", "keys/agent.crt", "keys/quorum.crt", "keys/quorum.key", "keys/issuer.crt", "keys/issuer.key",
		} {
			f.survive("empty", name, spareOf(name))
		}
	})
}
