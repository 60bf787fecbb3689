package credentials

// A client talks only to the voters that trust.json lists. The fleet's root key signs that file,
// and old versions stay validly signed, so a former voter could present one that still lists it.
// Two saved values prevent that:
//
//   - The "pinned trust" is the newest trust.json seen so far. It is a file beside the credential.
//   - The "trust floor" is the oldest version to accept. It is stored in the credential itself.

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/errno"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
)

// Connect opens a client with the named context. An empty name selects the
// current context, or the only one. The caller closes the client.
func Connect(ctx context.Context, dir Dir, name string) (*client.Client, error) {
	which, err := dir.Choose(name, "context")
	if err != nil {
		return nil, err
	}
	cred, err := which.Load()
	if err != nil {
		return nil, err
	}
	return Open(ctx, cred, which.Path, client.Options{}, func(string) {})
}

// Open opens a client with pinned trust and saves the voters' addresses and the trust floor
// in the credential file at path, unless path is empty. It calls note if saving fails.
func Open(ctx context.Context, cred identity.Credential, path string, opts client.Options, note func(string)) (*client.Client, error) {
	PinTrust(&opts, path, note)

	// Another single sign-on login can replace the file's key while this client is open.
	if dir, name := filepath.Split(path); path != "" && Dir(dir).loadLoginRecord(name) != nil {
		opts.Renewed = func() (identity.PrivateKey, bool) {
			latest, err := identity.LoadCredential(path)
			if err != nil {
				return latest.Key, false
			}
			sameOperator := latest.Fleet == cred.Fleet && latest.Operator == cred.Operator
			return latest.Key, sameOperator && !latest.Key.Locked()
		}
	}

	api, err := client.Open(ctx, cred, opts)
	if err != nil || path == "" {
		return api, err
	}

	quorum := api.Quorum()

	// If the user had to specify addresses, the advertised ones may be unreachable from here. Also
	// save the one that worked.
	if at := api.Address(); len(opts.Addresses) > 0 && !slices.Contains(quorum, at) {
		quorum = append(quorum, at)
	}
	saveVoterAddresses(path, cred, quorum, api.TrustFloor(), note)
	return api, nil
}

// trustFile returns the path that stores the newest trust.json seen with a credential.
func trustFile(credential string) string {
	dir, name := filepath.Split(credential)
	return filepath.Join(dir, "."+name+".trust")
}

// PinTrust makes opts verify hosts against the newest trust.json seen with the credential
// file, and save newer ones. It calls note if saving fails, or if nothing vouches for a weak
// trust.json.
func PinTrust(opts *client.Options, credential string, note func(string)) {
	opts.OnWeakTrust = func(weakness string) {
		note(weakness + ", and the credential is too old to show that this is current; " +
			"if you expect more voters, stop and ask an operator for a new credential")
	}

	if credential == "" { // no file: trust is pinned for this connection only
		opts.KeepTrust = func(fleet.PublicKey, *identity.Trust) {}
		return
	}

	file := trustFile(credential)
	opts.SeenTrust, _ = os.ReadFile(file) // if missing, the first host contacted supplies it
	opts.KeepTrust = func(root fleet.PublicKey, t *identity.Trust) {
		err := identity.SaveSeenTrust(file, root, t)
		if err == nil || isReadOnly(err) || errors.Is(err, fs.ErrNotExist) {
			return // best effort, as in saveVoterAddresses; the credential may also be a path like /dev/fd/3
		}
		note("cannot save the fleet's trusted voters: " + err.Error())
	}
}

func isReadOnly(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errno.Is(err, syscall.EROFS)
}

// maxSavedAddresses is how many addresses a credential keeps: two quorums of five.
const maxSavedAddresses = 10

// saveVoterAddresses stores the voters' current addresses in the credential, so that it keeps working
// after the original voters are replaced. The old addresses are kept after the new ones, so that
// a host that lies about the quorum cannot make itself the only contact.
//
// It also raises the trust floor, which then protects a copy of the file on another machine.
func saveVoterAddresses(path string, cred identity.Credential, quorum []string, floor identity.TrustFloor, note func(string)) {
	if startsWithVoters(cred.Addresses, quorum) && !floor.Above(cred.TrustFloor) {
		return
	}

	// Replacing a symbolic link would copy the key to where the link is.
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return // it was a path like /dev/fd/3, or the user has logged out
	}

	cred.TrustFloor = floor
	cred.Addresses = MergeAddresses(quorum, cred.Addresses)
	if stored, err := identity.LoadCredential(path); err == nil && stored.Key.Public() == cred.Key.Public() {
		cred.Key = stored.Key // its passphrase may have been removed since cred was loaded
	}
	err = identity.SaveCredential(path, cred)
	if err == nil || isReadOnly(err) {
		return // best effort: the file may be read-only on purpose
	}
	note("cannot save the voters' addresses: " + err.Error())
}

// startsWithVoters reports whether the first saved addresses are those of the voters. It ignores
// their order, which varies between responses.
func startsWithVoters(saved, voters []string) bool {
	if len(saved) < len(voters) {
		return false
	}
	first := slices.Sorted(slices.Values(saved[:len(voters)]))
	return slices.Equal(first, slices.Sorted(slices.Values(voters)))
}

// MergeAddresses returns the valid new addresses, then the old ones, without duplicates.
func MergeAddresses(latest, old []string) []string {
	var all []string
	for _, a := range slices.Concat(latest, old) {
		if !slices.Contains(all, a) && len(all) < maxSavedAddresses && identity.CheckAddress(a) == nil {
			all = append(all, a)
		}
	}
	return all
}

// Explain improves an ErrNone error with the fleet's name and a host to log in to,
// if the local agent knows them.
func (d Dir) Explain(ctx context.Context, local *client.Local, err error) error {
	if !errors.Is(err, ErrNone) {
		return err
	}
	if d.loggedOut() {
		out := fleet.Errorf(fleet.Unauthenticated, "you are logged out").WithHint("log in again with: fleet login --sso")
		out.Err = hiddenError{ErrNone}
		return out
	}

	status, localErr := local.Status(ctx)
	if fleet.KindOf(localErr) == fleet.Denied && runtime.GOOS != "windows" {
		return fleet.Errorf(fleet.Unauthenticated, "%w", err).
			WithHint("if you ran fleet init with sudo, the credential belongs to root: run this with sudo too. For one of your own, run: fleet login HOST")
	}
	if localErr != nil || fleet.CheckName(status.FleetName) != nil {
		return err
	}

	// Names from the agent are untrusted input. Validate them before suggesting a command that
	// contains one.
	host := "HOST"
	if nodes, localErr := local.Nodes(ctx); localErr == nil {
		var voters []string
		for _, n := range nodes.Nodes {
			if n.Role == fleet.RoleNameVoter && fleet.CheckNodeName(n.Name) == nil {
				voters = append(voters, n.Name)
			}
		}
		if len(voters) > 0 {
			host = slices.MinFunc(voters, nodeset.Compare)
		}
	}

	named := fleet.Errorf(fleet.Unauthenticated, "no operator credential for %s: run \"fleet login %s\"", status.FleetName, host).
		WithHint("or select an existing one with --credential FILE or FLEET_CREDENTIAL; searched %s", cmp.Or(string(d), "no directory"))
	named.Err = hiddenError{ErrNone}
	return named
}

// LocalVoters returns the addresses of the voters that the local agent knows: of
// the one named host, or of all if host is empty.
func LocalVoters(ctx context.Context, local *client.Local, host string) []string {
	nodes, err := local.Nodes(ctx)
	if err != nil {
		return nil
	}

	var all []string
	for _, n := range nodes.Nodes {
		wanted := host == "" || n.Name == host || string(n.InstanceId) == host
		if wanted && n.Role == fleet.RoleNameVoter && identity.CheckAddress(n.Address) == nil {
			all = append(all, n.Address)
		}
	}
	return all
}

// ParseAddresses validates host names or IP addresses and adds the default port
// where it is missing. name is the option they came from.
func ParseAddresses(name string, all []string) ([]string, error) {
	addresses := make([]string, 0, len(all))
	for _, a := range all {
		full := a
		if identity.CheckAddress(full) != nil {
			full = net.JoinHostPort(strings.Trim(a, "[]"), strconv.Itoa(client.DefaultPort))
		}
		if identity.CheckAddress(full) != nil {
			return nil, operator.Usagef("invalid %s %q: expected HOST:PORT", name, a).WithHint("for example 10.0.0.5:7790")
		}
		addresses = append(addresses, full)
	}
	return addresses, nil
}
