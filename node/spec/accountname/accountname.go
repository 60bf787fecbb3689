// Package accountname proposes the names and UIDs of personal accounts.
//
// A UID is derived from the person's identity instead of a counter. A fleet that is restored from
// an older backup has forgotten its latest accounts, and a counter would give their UIDs, and so
// their files, to the next people who log in.
//
// Voters call this package while they apply the log, so its results are part of a feature level.
package accountname

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// The UIDs lie above the default ranges of useradd, subordinate IDs and SSSD, and below 2^31,
// from which some programs read them as negative.
const (
	firstUID = 2_010_000_000
	uidCount = 100_000_000
)

var (
	namePattern  = lazyregexp.New(`^[a-z][a-z0-9_.-]{0,31}$`)
	ownerPattern = lazyregexp.New(`^[0-9a-f]{32}$`)
)

// reserved lists names that often carry privileges even on a host that has no such account or group
// yet. For example, a sudoers file can trust the group admin, and installing Docker adopts an existing
// group docker. Some providers let people choose their own name.
var reserved = []string{
	"adm", "admin", "administrator", "ansible", "apache", "azureuser", "backup", "bin", "centos", "daemon",
	"debian", "deploy", "disk", "docker", "ec2-user", "fleet", "git", "incus-admin", "kvm", "libvirt", "lxd",
	"mysql", "nginx", "nobody", "operator", "postgres", "redis", "root", "shadow", "sshd", "ssm-user",
	"staff", "sudo", "sys", "ubuntu", "users", "wheel", "www-data",
}

// OwnerOf returns the PersonalAccount.Owner of an operator or a login. Someone who later gets the
// same name is another owner.
func OwnerOf(person *fleet.Operator) string {
	identity := fmt.Sprintf("operator %q %d", person.Name, person.Created)
	if login := person.Login; login != nil {
		identity = fmt.Sprintf("login %q %q", login.Issuer, login.Subject)
	}
	sum := fleet.Sum([]byte("fleet account owner v1 " + identity))
	return fmt.Sprintf("%x", sum[:16])
}

// Candidates returns the names that a person's account can have, best first. For dev@corp, they
// are dev, dev-corp and a name like dev-0123abcd.
//
// A host can trust a name for which it has no account, as in sudoers. A provider can have guests from
// any domain, so dev@other.example@corp does not get dev, but dev-other.example.
func Candidates(person *fleet.Operator) []string {
	user, rest := splitName(person)
	if hasDomain := len(rest) > 1; !hasDomain {
		return CandidatesAtLevel7(person)
	}

	// Without a dot, a guest could spell a name such as svc-backup.
	if domain := rest[0]; strings.Contains(domain, ".") && isAllowed(user+"-"+domain) {
		return []string{user + "-" + domain, Unique(person)}
	}
	return []string{Unique(person)}
}

// CandidatesAtLevel7 is like Candidates, but ignores the domain, as feature level 7 does.
func CandidatesAtLevel7(person *fleet.Operator) []string {
	user, rest := splitName(person)

	names := []string{user}
	if len(rest) > 0 {
		provider := rest[len(rest)-1]
		names = append(names, user+"-"+provider)
	}
	names = append(names, Unique(person))
	return slices.DeleteFunc(names, func(name string) bool { return !isAllowed(name) })
}

// Unique returns a name like dev-0123abcd. Nobody can choose its end, so no host trusts it by accident.
func Unique(person *fleet.Operator) string {
	user, _ := splitName(person)
	return fmt.Sprintf("%.23s-%.8s", user, OwnerOf(person))
}

// splitName splits a person's name at each "@", and turns the first part into the name of an account.
func splitName(person *fleet.Operator) (user string, rest []string) {
	parts := strings.Split(strings.ToLower(string(person.Name)), "@")
	user = parts[0]
	if !namePattern.MatchString(user) {
		user = fmt.Sprintf("u%.22s", user) // it starts with a digit, or is too long
	}
	return user, parts[1:]
}

func isAllowed(name string) bool {
	return namePattern.MatchString(name) && !slices.Contains(reserved, name)
}

// UID returns a UID for an owner. If it is taken, ask again with the next attempt.
func UID(owner string, attempt int) uint32 {
	sum := fleet.Sum(fmt.Appendf(nil, "fleet account uid v1 %s %d", owner, attempt))
	return firstUID + binary.BigEndian.Uint32(sum[:])%uidCount
}

// Check rejects an account that this package cannot have proposed.
func Check(a fleet.PersonalAccount) error {
	inRange := a.UID >= firstUID && a.UID < firstUID+uidCount
	if !inRange || !isAllowed(a.Name) || !ownerPattern.MatchString(a.Owner) {
		return fleet.Errorf(fleet.Invalid, "invalid personal account %.40q with UID %d", a.Name, a.UID)
	}
	return nil
}
