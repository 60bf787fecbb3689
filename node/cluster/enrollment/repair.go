package enrollment

// Before it starts, the agent checks the files that it needs. filerules.go has a rule for each.
// A damaged file is replaced with its spare (a second copy in keys/spare), or else rebuilt from other
// sources. If neither is possible, the user is told what to do.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
)

// Impact is what a damaged file prevents.
type Impact int

// Impacts.
const (
	StopsFeature Impact = iota
	StopsVoting
	StopsAgent
	StopsNothing // it was repaired, or its feature deals with it
)

// Damage describes a damaged or missing file.
type Damage struct {
	Name    string // relative to the data directory
	Message string
	Remedy  string // empty if there is nothing to do
	Stops   Impact

	lost       bool // the content is gone, and not only inaccessible
	disposable bool // see featureRule
}

// Err returns the damage as an error, whose hint is the remedy.
func (d *Damage) Err() error {
	return fleet.Errorf(fleet.Corrupt, "%s", d.Message).WithHint("%s", d.Remedy)
}

// FirstWithImpact returns the first damage with the given impact, or nil.
func FirstWithImpact(stops Impact, found []Damage) *Damage {
	for i := range found {
		if found[i].Stops == stops {
			return &found[i]
		}
	}
	return nil
}

// RepairOptions configures the repair of a data directory.
type RepairOptions struct {
	DataDir string
	Now     func() time.Time
	Dial    transport.DialFunc // nil uses the default dialer
}

// An inspection is one pass over a data directory.
type inspection struct {
	options  RepairOptions
	dir      *Dir
	readOnly bool

	// These are nil until their files have passed their checks.
	info  *Fleet
	trust *identity.Trust

	intact []string // the files that passed, or are not needed
	found  []Damage
}

func newInspection(o RepairOptions) *inspection {
	return &inspection{options: o, dir: &Dir{path: o.DataDir}}
}

// Repair repairs the files that the agent needs to start, as far as that is safe. It returns all
// damage that it found, repaired or not. The agent may be running.
func Repair(ctx context.Context, o RepairOptions) []Damage {
	in := newInspection(o)
	if in.dir.inspectable() {
		in.applyStartupRules(ctx)
	}
	return in.found
}

// PrepareStart is Repair for an agent that is starting. It also brings the spares up to date, and
// returns an error if the agent must not start.
func PrepareStart(ctx context.Context, o RepairOptions) ([]Damage, error) {
	in := newInspection(o)
	if !in.dir.inspectable() {
		return nil, nil
	}

	in.applyStartupRules(ctx)
	if fatal := FirstWithImpact(StopsAgent, in.found); fatal != nil {
		return in.found, fatal.Err()
	}

	// Both steps are best effort, because the agent must start even on a full disk. The floor records
	// the version of trust.json, so that a later repair cannot replace it with an older one.
	_ = os.Mkdir(in.dir.File(spareDir), 0o700)
	_ = in.dir.saveFloor(in.trust.Floor())
	return in.found, in.dir.updateSpares(in.intact...)
}

// inspectable reports whether the directory holds an enrolled host, and only its owner can have
// written the files. If not, OpenDir explains why.
func (d *Dir) inspectable() bool {
	// FORMAT marks a host as enrolled. If only its spare exists, it may have been lost, or removed on
	// purpose: by clearFormerMember, which removes GoneFile last, or in a purge by release 0.4.0, which
	// leaves the spares but not fleet.json.
	lostFormat := d.exists(spareDir+"/FORMAT") && d.exists("fleet.json") && !d.exists(GoneFile)
	if !d.exists("FORMAT") && !lostFormat {
		return false
	}
	return refuseInsecure(d.path) == nil
}

func (d *Dir) exists(name string) bool {
	_, err := os.Lstat(d.File(name))
	return err == nil
}

func (in *inspection) applyStartupRules(ctx context.Context) {
	for _, rule := range startupRules {
		err := rule.check(in, in.dir.File(rule.name))
		required := rule.required != nil && rule.required(in)
		notNeeded := errors.Is(err, fs.ErrNotExist) && !required
		if err == nil || notNeeded {
			in.intact = append(in.intact, rule.name)
			continue
		}

		damage, usable := in.handle(ctx, rule, err)
		in.found = append(in.found, damage)
		if !usable && in.trust == nil {
			return // the remaining rules need fleet.json and trust.json
		}
	}
}

// handle deals with a file that failed its check. usable reports whether later rules can rely on
// its content, which a read-only inspection may have from the spare.
func (in *inspection) handle(ctx context.Context, rule startupRule, cause error) (_ Damage, usable bool) {
	damage := Damage{Name: rule.name, Message: in.dir.describe(rule.name, cause), Stops: rule.stops, lost: isDamage(cause)}
	if !damage.lost {
		damage.Remedy = fleet.HintOf(cause)
		return damage, false
	}

	spareIntact := false
	if hasSpare(rule.name) {
		spareErr := rule.check(in, in.dir.spare(rule.name))
		spareIntact = spareErr == nil
	}

	if !spareIntact && rule.rebuild == nil {
		damage.Remedy = rule.remedy(in)
		return damage, false
	}
	if in.readOnly {
		damage.Remedy = repairHint
		return damage, spareIntact
	}

	var err error
	remedyOnFailure := rule.remedy
	if spareIntact {
		err = in.dir.useSpare(rule.name)
		remedyOnFailure = retryRepairHint
	} else {
		err = rule.rebuild(ctx, in, rule.name)
	}
	if err != nil {
		damage.Remedy = remedyOnFailure(in)
		damage.Message += "; the repair failed: " + err.Error()
		return damage, false
	}
	return Damage{Name: rule.name, Message: "repaired: " + damage.Message, Stops: StopsNothing}, true
}

// isDamage reports whether a check failed because the content is lost. Other errors, such as a
// missing permission, are no reason to replace a file.
func isDamage(err error) bool {
	return fleet.KindOf(err) == fleet.Corrupt || errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EIO)
}

// describe returns the message for a file that failed its check.
func (d *Dir) describe(name string, cause error) string {
	path := d.File(name)
	if errors.Is(cause, fs.ErrNotExist) {
		return path + " is missing"
	}
	if !isDamage(cause) {
		return fmt.Sprintf("cannot use %s: %v", path, cause)
	}

	if blank := checkNotBlank(path); blank != nil {
		cause = blank // clearer than a parser's error
	}
	return fmt.Sprintf("%s is damaged: %v", path, cause)
}
