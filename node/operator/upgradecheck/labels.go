package upgradecheck

// From entry.Level8, a runbook can set a label that a grant selects only if its owner could.

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/policy"
	"fleet/node/spec/tagkey"
	"fleet/raftfsm/entry"
)

// checkGrantedLabels finds the steps that would give a host secrets that their owner may not read.
func checkGrantedLabels(work *standingWork, r *Report) {
	denied := map[*command][]string{}
	pathsOfOwner := map[fleet.OperatorName][]string{}
	for _, c := range work.labelSteps {
		paths, err := deniedPaths(c, work.grants)
		if err != nil {
			r.addUnchecked(c, err)
		}
		denied[c] = paths
		pathsOfOwner[c.owner.Name] = append(pathsOfOwner[c.owner.Name], paths...)
	}

	// All work of an owner gets the same fix, because a second one would replace the first.
	for _, c := range work.labelSteps {
		if paths := denied[c]; len(paths) > 0 {
			denial := fmt.Errorf("it sets a label with which a host can read %s, but operator %s may not", strings.Join(paths, " and "), c.owner.Name)
			r.addStop(c, denial, secretsRemedy(c, pathsOfOwner[c.owner.Name]))
		}
	}
}

// deniedPaths returns the paths of the grants that deny a step.
func deniedPaths(c *command, grants policy.Grants) (paths []string, _ error) {
	if !lacksSecrets(c.owner, grants) {
		return nil, nil // the labels do not matter, even if they are unknown
	}
	labels, err := labelsOf(c)
	if err != nil {
		return nil, err
	}

	for _, path := range slices.Sorted(maps.Keys(grants)) {
		one := policy.Grants{path: grants[path]}
		if one.CheckLabels(c.owner, labels) != nil {
			paths = append(paths, path)
		}
	}
	return paths, nil
}

// lacksSecrets reports whether there is a grant whose secrets an operator may not read.
func lacksSecrets(o *fleet.Operator, grants policy.Grants) bool {
	may := policy.Of(o)
	for path := range grants {
		if !may.Allows(policy.Request{Operation: "GetSecrets", Name: path}) {
			return true
		}
	}
	return false
}

// labelsOf returns the labels that a step sets. It fails if only a run knows them.
func labelsOf(c *command) (map[string]string, error) {
	_, request, err := c.step.Call(c.scope)
	if err != nil {
		return nil, err
	}
	encoded, err := json.Marshal(request.Data)
	if err != nil {
		return nil, err
	}
	var fields struct{ Tags []entry.Tag }
	if err := json.Unmarshal(encoded, &fields); err != nil {
		return nil, err
	}

	labels := map[string]string{}
	for _, tag := range fields.Tags {
		if strings.Contains(tag.Key+tag.Value, sample) && strings.Contains(fmt.Sprint(c.step.Inputs["Tags"]), "{{") {
			return nil, errors.New("its labels depend on the run; it will fail for one that a grant selects")
		}
		labels[tagkey.Either(tag.Key)] = tag.Value
	}
	return labels, nil
}

// secretsRemedy returns the commands that let the owner of a step read the secrets below paths.
func secretsRemedy(c *command, paths []string) string {
	const advice = "if its owner may have those secrets: "
	owner := c.owner
	if !owner.Limited() {
		return fmt.Sprintf("%sfleet operator put %s --may %s,GetSecrets", advice, owner.Name, strings.Join(owner.May, ","))
	}

	// The secrets get a role of their own, because others may hold the owner's roles too.
	role := unusedRoleName(c.store, owner.Name)
	paths = slices.Compact(slices.Sorted(slices.Values(paths)))
	return fmt.Sprintf("%sfleet role put %s --may GetSecrets --path %s && fleet operator put %s --role %s,%s",
		advice, role, strings.Join(paths, ","), owner.Name, strings.Join(owner.Roles, ","), role)
}

// unusedRoleName returns a name for an operator's new role, because "fleet role put" would replace an existing one.
func unusedRoleName(store commandbuild.Store, owner fleet.OperatorName) string {
	user, _, _ := strings.Cut(string(owner), "@")
	name := fmt.Sprintf("%.40s-secrets", user)
	for n := 2; ; n++ {
		if _, err := store.Find(fleet.RoleType, name); err != nil {
			return name
		}
		name = fmt.Sprintf("%.40s-secrets-%d", user, n)
	}
}
