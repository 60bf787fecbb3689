// Package rootkeys rotates a fleet's root key, and replaces a lost one. The new key is written
// to disk before it is submitted to the fleet, and an interrupted change can be retried.
//
// The root key signs trust.json, the list of voters. Hosts accept a new root key through the
// "succession" in that file: a chain of keys that starts at the fleet's original one. Each link is
// approved by the previous key (Rotate) or, if that is lost, by all voters (Replace).
package rootkeys

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/access"
	"fleet/node/operator/targets"
	"fleet/node/operator/voters"
	"fleet/node/protocol/voterplan"
	"fleet/node/secrets"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// ErrNotApproved is in the chain of Replace's error until all voters approve.
var ErrNotApproved = errors.New("the voters have not approved it yet")

// Describe returns the root key's fingerprint, and each voter's part in a replacement.
func Describe(ctx context.Context, api *client.Client) (*fleet.DescribeRootKeyResult, error) {
	result := new(fleet.DescribeRootKeyResult)
	return result, ops.DescribeRootKey.Call(ctx, api, fleet.DescribeRootKeyRequest{}, result)
}

// Impact lists what a change of the root key affects.
type Impact struct {
	Offline     []string // hosts that are not online
	Activations int      // usable activations, which the change revokes
}

// Change is one change of the root key.
type Change struct {
	API  *client.Client
	Now  func() time.Time
	Warn func([]fleet.Warning)

	Path       string                            // file of the new key; created if it does not exist
	Passphrase func(create bool) ([]byte, error) // returns the passphrase for Path; empty for none
	Confirm    func(*Impact) error               // is called before the fleet changes

	// These fields are set by load.
	first    fleet.PublicKey // the fleet's original root key, from which its successors are verified
	trust    *identity.Trust
	eligible []fleet.NodeID
	file     *identity.RootKeyFile // the new key's file; nil until it exists
	key      identity.PrivateKey   // the new key
}

// Key returns the new key, or zero if its file does not exist.
func (c *Change) Key() fleet.PublicKey { return c.key.Public() }

// Values of the argument create of Change.Passphrase.
const (
	forExistingFile = false
	forNewFile      = true
)

// withoutForce is the argument force of voters.Change.Commit.
const withoutForce = false

// load reads trust.json and the new key's file. It reports whether that key is in effect.
func (c *Change) load(ctx context.Context) (done bool, err error) {
	var current fleet.GetTrustResult
	if err := ops.GetTrust.Call(ctx, c.API, fleet.GetTrustRequest{}, &current); err != nil {
		return false, err
	}
	c.first, err = identity.VerifyRoot(current.RootCertificate, c.API.Fleet())
	if err != nil {
		return false, err
	}
	c.trust, err = identity.ParseTrust(current.Trust, c.first)
	if err != nil {
		return false, err
	}
	c.eligible = current.Eligible

	c.file, c.key, err = identity.OpenSuccessorFile(c.Path, func() ([]byte, error) { return c.Passphrase(forExistingFile) })
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil // the first attempt; create writes the file
	}
	if err != nil {
		return false, err
	}

	succession := c.trust.Succession // nil if the root key has never changed
	if succession != nil && succession.Key(c.first) == c.Key() {
		return true, nil // an earlier attempt was committed
	}

	// Reject the key of another fleet, and a former key of this one.
	if c.file.Fleet != c.trust.Fleet || slices.Contains(succession.Keys(c.first), c.Key()) {
		return false, c.errNotNew()
	}
	return false, nil
}

func (c *Change) errNotNew() error {
	return fleet.Errorf(fleet.Conflict, "%s holds a root key that has been used already", c.Path).WithHint("choose a new file name")
}

// create writes the file of the new key, unless an earlier attempt has.
func (c *Change) create() error {
	if c.file != nil {
		return nil
	}

	passphrase, err := c.Passphrase(forNewFile)
	if err != nil {
		return err
	}
	c.file, c.key, err = identity.CreateSuccessorFile(c.Path, c.trust.Fleet, c.API.FleetName(), passphrase, c.Now())
	return err
}

// assessImpact checks that the root key can change, and returns what that affects.
func (c *Change) assessImpact(ctx context.Context) (*Impact, error) {
	nodes, err := targets.Describe(ctx, c.API, fleet.DescribeNodesRequest{})
	if err != nil {
		return nil, err
	}

	impact := new(Impact)
	for _, n := range nodes {
		switch {
		case slices.Contains(c.eligible, n.InstanceId):
			// An eligible host is admitted only by its certificate, which the old key signed.
			return nil, fleet.Errorf(fleet.Conflict, "%s is eligible, but not a voter", n.Name).
				WithHint("remove it from the quorum first: fleet quorum remove %s", n.Name)
		case n.PingStatus != ssm.PingOnline:
			impact.Offline = append(impact.Offline, n.Name)
		}
	}

	activations, err := access.Activations(ctx, c.API)
	if err != nil {
		return nil, err
	}
	for _, a := range activations {
		if access.Usable(a) {
			impact.Activations++
		}
	}
	return impact, nil
}

func (c *Change) confirm(ctx context.Context) error {
	impact, err := c.assessImpact(ctx)
	if err != nil {
		return err
	}
	return c.Confirm(impact)
}

// commit activates the new key's file, and has it sign the next trust.json. inherited and previous
// come from the old key, and are nil if that is lost.
func (c *Change) commit(ctx context.Context, by identity.Approvals, inherited []byte, previous *identity.RootKeyFile) error {
	s, err := c.trust.Succeed(c.first, c.API.FleetName(), c.key, by, c.Now())
	if err != nil {
		return err
	}
	if err := c.file.Activate(s, inherited, previous); err != nil {
		return err
	}

	change := &voters.Change{API: c.API, File: c.file, Root: c.key, Now: c.Now, Warn: c.Warn}
	if _, err := change.Commit(ctx, voterplan.PlanSameVoters(c.trust), withoutForce); err != nil {
		return fleet.Errorf(fleet.KindOf(err), "%w", err).
			WithHint("keep %s, and repeat this command: the change may have been committed", c.Path)
	}
	c.API.Close() // the next connection pins the new key on this machine
	return nil
}

// Rotate has the current root key appoint its successor. It reports false if that is in effect already.
func (c *Change) Rotate(ctx context.Context, file *identity.RootKeyFile, root identity.PrivateKey) (changed bool, _ error) {
	done, err := c.load(ctx)
	switch {
	case err != nil:
		return false, err
	case c.Key() == root.Public():
		return false, c.errNotNew()
	case done:
		return false, nil
	}

	current := &voters.Change{API: c.API, File: file, Root: root}
	if err := current.Load(ctx); err != nil {
		return false, err
	}
	c.trust = current.Trust
	if err := c.confirm(ctx); err != nil {
		return false, err
	}

	if err := c.create(); err != nil {
		return false, err
	}
	inherited, err := secrets.InheritRoot(root, file.Inherited, c.Key())
	if err != nil {
		return false, err
	}
	approvals := identity.Approvals{Root: c.trust.ApproveRoot(root, c.Key())}
	return true, c.commit(ctx, approvals, inherited, file)
}

// Replace has all voters appoint the new key. Until they approve it, it only creates the key's
// file, and returns an error that says what is missing.
func (c *Change) Replace(ctx context.Context) (changed bool, _ error) {
	done, err := c.load(ctx)
	if err != nil {
		return false, err
	}
	if done {
		// An earlier attempt may have stopped between the commit and this step.
		return false, c.inheritSecrets(ctx, c.trust.Succession)
	}

	if _, err := c.assessImpact(ctx); err != nil { // fail before the waiting period starts
		return false, err
	}
	if err := c.create(); err != nil {
		return false, err
	}

	approvals, err := c.collectApprovals(ctx)
	if err != nil {
		return false, err
	}
	if err := c.confirm(ctx); err != nil {
		return false, err
	}

	if err := c.commit(ctx, approvals, nil, nil); err != nil {
		return false, err
	}
	return true, c.inheritSecrets(ctx, c.file.Succession)
}

// collectApprovals returns every voter's approval of the new key, or an error that lists what is missing.
func (c *Change) collectApprovals(ctx context.Context) (all identity.Approvals, _ error) {
	status, err := Describe(ctx, c.API)
	if err != nil {
		return all, err
	}

	var missing []string
	hint := "repeat this command when all voters are online and their waiting periods have ended"
	for _, v := range status.Voters {
		all.Voters = append(all.Voters, v.Approval)
		switch {
		case v.Error != "":
			missing = append(missing, v.Name+" is unreachable")
		case v.Key != "" && v.Key != c.Key().Text():
			missing = append(missing, v.Name+" has confirmed another key, "+v.Key)
			hint = "use the file of that key, or start again as root on each voter: fleet root-key confirm " + c.Key().Text()
		case v.Key == "":
			missing = append(missing, v.Name+" has not confirmed this key")
			hint = fmt.Sprintf("run this as root on each voter, then repeat this command after %.0f hours: fleet root-key confirm %s",
				fleet.RootKeyWait.Hours(), c.Key().Text())
		case v.Approval == nil:
			missing = append(missing, v.Name+" waits until "+time.Unix(0, v.Due.Nanos()).UTC().Format(time.RFC3339))
		}
	}

	if len(missing) > 0 {
		slices.Sort(missing)
		reasons := strings.Join(missing, "\n  ")
		return all, fleet.Errorf(fleet.Conflict, "%s holds the new key, but %w:\n  %s", c.Path, ErrNotApproved, reasons).
			WithHint("%s", hint)
	}
	return all, nil
}

// inheritSecrets stores the fleet's secret keys in the new key's file, because earlier backups
// have them only for the lost key.
func (c *Change) inheritSecrets(ctx context.Context, s *identity.Succession) error {
	if len(c.file.Inherited) > 0 {
		return nil
	}

	if err := c.storeSecretKeys(ctx, s); err != nil {
		return fleet.Errorf(fleet.KindOf(err), "the root key is replaced, but %s cannot restore earlier backups yet: %w", c.Path, err).
			WithHint("repeat this command")
	}
	return nil
}

func (c *Change) storeSecretKeys(ctx context.Context, s *identity.Succession) error {
	key, err := c.API.SecretKey(ctx)
	if err != nil {
		return err
	}
	inherited, err := secrets.InheritRing(key, c.key)
	if err != nil {
		return err
	}
	return c.file.Activate(s, inherited, nil)
}

// Veto cancels all confirmations of a replacement, by signing the next trust.json.
func Veto(ctx context.Context, r *voters.Change) error {
	_, err := r.Commit(ctx, voterplan.PlanSameVoters(r.Trust), withoutForce)
	return err
}
