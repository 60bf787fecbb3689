package policy

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// Limits of roles.
const (
	MaxRoles     = 500      // in one fleet
	MaxHeld      = 10       // roles of one operator or lease
	MaxRules     = 20       // in one role
	MaxItems     = 50       // in each list of a rule
	MaxRoleBytes = 32 << 10 // of a role's JSON
)

const maxDescription = 1024 // bytes

// pattern returns a regular expression that is compiled on first use.
func pattern(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}

// accountForm matches an account name: no spaces, control characters, separators or wildcards, and
// no leading hyphen.
const accountForm = `[^\x00-\x20\x7f:/*?,-][^\x00-\x20\x7f:/*?,]{0,127}`

var (
	namePattern      = pattern(`^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,63}$`)
	operationPattern = pattern(`^([A-Z][A-Za-z0-9]{2,63}|StartSession:` + accountForm + `)$`)
	accountPattern   = pattern(`^` + accountForm + `$`)
	pathPattern      = pattern(`^(/|(/[a-zA-Z0-9_.-]+)+|[a-zA-Z0-9_.-]+)$`)
	prefixPattern    = pattern(`^[a-zA-Z0-9_./-]{1,128}$`)
	digestPattern    = pattern(`^[0-9a-f]{64}$`)
)

// CheckName accepts the name of a role.
func CheckName(name string) error {
	if !namePattern().MatchString(name) {
		return fleet.Errorf(fleet.Invalid,
			"invalid role name %.80q: use 1 to 64 letters, digits and _.-, beginning with a letter or digit", name)
	}
	return nil
}

// Encode returns the stored form of a role.
func Encode(role *fleet.AccessRole) []byte {
	b, err := json.Marshal(role)
	if err != nil {
		panic(fmt.Sprintf("encode a role: %v", err)) // strings always encode
	}
	return b
}

// Parse reads and checks the stored form of a role.
func Parse(name string, content []byte) (*fleet.AccessRole, error) {
	return parse(name, content, ScopeOf)
}

// ParseAtLevel7 is Parse for voters below feature level 8, which reject limits on DefinePackage. The
// roles that it accepts have the same meaning at every level.
func ParseAtLevel7(name string, content []byte) (*fleet.AccessRole, error) {
	return parse(name, content, scopeAtLevel7)
}

func parse(name string, content []byte, scopeOf func(operation string) Scope) (*fleet.AccessRole, error) {
	invalid := func(format string, args ...any) (*fleet.AccessRole, error) {
		return nil, fleet.CodeErrorf(fleet.Invalid, "ValidationException", format, args...)
	}

	if err := CheckName(name); err != nil {
		return nil, err
	}
	if BuiltIn(strings.ToLower(name)) != nil {
		return invalid("%s is a built-in role and cannot be changed", name)
	}
	if len(content) > MaxRoleBytes {
		return invalid("a role of %d bytes exceeds the limit of %d", len(content), MaxRoleBytes)
	}

	role := new(fleet.AccessRole)
	if err := wire.StrictJSON(content, role); err != nil {
		return invalid("invalid role: %v", err)
	}

	if len(role.Description) > maxDescription {
		return invalid("the description exceeds %d bytes", maxDescription)
	}
	if len(role.Rules) == 0 || len(role.Rules) > MaxRules {
		return invalid("the role has %d rules: expected 1 to %d", len(role.Rules), MaxRules)
	}
	for i := range role.Rules {
		if err := checkRule(&role.Rules[i], scopeOf); err != nil {
			return invalid("rule %d: %v", i+1, err)
		}
	}

	if err := checkTerms(role.RoleTerms); err != nil {
		return invalid("%v", err)
	}
	if role.Approvers != nil {
		if err := CheckApprovers(role.Approvers); err != nil {
			return invalid("Approvers: %v", err)
		}
	}
	return role, nil
}

func checkRule(r *fleet.AccessRule, scopeOf func(string) Scope) error {
	switch {
	case len(r.Operations) == 0:
		return errors.New("no Operations specified")
	case slices.Contains(r.Operations, All):
		return errors.New("a role cannot contain *: list the operations, or use the built-in role admin")
	case max(len(r.Labels), len(r.Documents)) > MaxItems:
		return fmt.Errorf("more than %d Labels or Documents", MaxItems)
	}

	listErrors := []error{
		checkList("Operations", r.Operations, operationPattern, "an operation such as SendCommand or StartSession:deploy"),
		checkList("Accounts", r.Accounts, accountPattern, "an account name without wildcards"),
		checkList("Paths", r.Paths, pathPattern, "a parameter path such as /web, without wildcards or a trailing slash"),
		checkList("Prefixes", r.Prefixes, prefixPattern, "the start of a name, without wildcards"),
		checkTunnels(r),
		checkGroups(r),
	}
	for _, err := range listErrors {
		if err != nil {
			return err
		}
	}

	for _, key := range slices.Sorted(maps.Keys(r.Labels)) {
		if err := fleet.CheckLabel(key, r.Labels[key]); err != nil {
			return err
		}
	}
	for _, d := range r.Documents {
		if err := checkDocumentRule(d); err != nil {
			return err
		}
	}
	return checkLimits(r, scopeOf)
}

func checkDocumentRule(d fleet.DocumentRule) error {
	if !prefixPattern().MatchString(d.Name) {
		return fmt.Errorf("invalid document name %.140q: name each document, without wildcards", d.Name)
	}
	if len(d.SHA256) == 0 {
		return fmt.Errorf("document %s has no SHA256", d.Name)
	}
	digests := slices.Concat(d.SHA256, slices.Sorted(maps.Values(d.Includes)))
	return checkList("the digests of "+d.Name, digests, digestPattern, "a SHA-256 in lower-case hex")
}

func checkList(field string, items []string, form func() *regexp.Regexp, expected string) error {
	if len(items) > MaxItems {
		return fmt.Errorf("%d items in %s exceed the limit of %d", len(items), field, MaxItems)
	}
	for _, item := range items {
		if !form().MatchString(item) {
			return fmt.Errorf("invalid value %.140q in %s: expected %s", item, field, expected)
		}
	}
	return nil
}

// checkLimits rejects misleading rules: those that look more restricted than they are, and
// those that list an operation that they would never allow.
//
// A limit is a field that narrows a rule, such as Labels, Paths or Prefixes. Each limit affects only
// some operations. For example, Labels select hosts, so they would not restrict a rule that only
// changes parameters.
func checkLimits(r *fleet.AccessRule, scopeOf func(string) Scope) error {
	has := func(operations ...string) bool {
		return slices.ContainsFunc(r.Operations, func(word string) bool { return slices.Contains(operations, word) })
	}
	hasScope := func(scope Scope) bool {
		return slices.ContainsFunc(r.Operations, func(word string) bool { return scopeOf(word) == scope })
	}

	switch {
	case has(ReadHosts, ReadCommands, ReadDocuments, ReadParameters, ReadFleet):
		return errors.New("individual reads cannot be granted: use Read")
	case r.Voters && len(r.Labels) == 0:
		return errors.New("the Voters setting requires Labels: a rule without Labels already covers the voters")
	case len(r.Labels) > 0 && !hasScope(OnHosts) && !has(DefineGrant):
		return errors.New("the rule has Labels, but no operation that acts on hosts")
	case len(r.Prefixes) > 0 && !hasScope(OnNames):
		return errors.New("the rule has Prefixes, but no operation that changes documents, saved targets or compliance rules")
	case len(r.Documents) > 0 && !has(SendCommand, CancelCommand, Read):
		return errors.New("the rule has Documents, but none of SendCommand, CancelCommand and Read")
	case len(r.Accounts) > 0 && !has(SendCommand, CancelCommand, Read, StartSession, ReplaySession):
		return errors.New("the rule has Accounts, but no operation that uses an account")
	case len(r.Accounts) > 0 && has(SendCommand) && len(r.Documents) == 0:
		return errors.New("SendCommand with Accounts requires Documents, because some steps always run as root")
	case !hasLimits(r):
		return nil
	}

	// The rule has limits. It would silently not grant an operation that those limits cannot
	// narrow (see ruleExpander), so reject such operations here.
	for _, word := range r.Operations {
		switch scope := scopeOf(word); {
		case scope == FleetWide:
			return fmt.Errorf("%s applies to the whole fleet: put it in a rule without limits", word)
		case scope == OnPaths && len(r.Paths) == 0:
			return fmt.Errorf("%s requires Paths in a rule with other limits: use / for all parameters", word)
		case scope == OnNames && len(r.Prefixes) == 0:
			return fmt.Errorf("%s requires Prefixes in a rule with other limits, because all teams share these names", word)
		}
	}
	return nil
}
