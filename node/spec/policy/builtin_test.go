package policy

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// A new version of one of these documents needs a new feature level that allows it.
func TestBuiltInRulesMatchDocuments(t *testing.T) {
	for _, c := range []struct {
		rule    fleet.DocumentRule
		omitted []string
		later   int // versions that the rule omits
	}{
		{sessionDocument, nil, 0},
		{patchDocument, []string{"After", "AllowRemove", "BaselineOverride", "Before", "InstallOverrideList", "Like", "Via", "Health", "Undo", "Hold", "Release", "Snapshot"}, 1},
	} {
		var digests []string
		declared := map[string]bool{}
		for _, content := range document.BuiltinVersions(c.rule.Name) {
			digests = append(digests, fleet.Sum(content).String())
			d, err := document.Parse(content)
			testcheck.NoError(t, err)
			for name := range d.Parameters {
				declared[name] = true
			}
		}
		digests = digests[:len(digests)-c.later]
		if slices.Sort(digests); !slices.Equal(digests, slices.Sorted(slices.Values(c.rule.SHA256))) {
			t.Errorf("%s has the digests %v, and the rule has %v", c.rule.Name, digests, c.rule.SHA256)
		}
		known := slices.AppendSeq(slices.Clone(c.omitted), maps.Keys(c.rule.Parameters))
		if slices.Sort(known); !slices.Equal(known, slices.Sorted(maps.Keys(declared))) {
			t.Errorf("%s declares %v; the allowed and omitted parameters are %v", c.rule.Name, slices.Sorted(maps.Keys(declared)), known)
		}
	}
}

func TestCarriedNamesMatchDocuments(t *testing.T) {
	if CarriedDocuments != document.Documents || CarriedParameters != document.Stored {
		t.Errorf("the carried parameters are %s and %s", document.Documents, document.Stored)
	}
	for _, name := range []string{document.Documents, document.Stored, document.StoredTypes, document.NeedsUpgrade, "FleetOther", "commands"} {
		if isAddedByFleet(name) != document.IsCarried(name) {
			t.Errorf("isCarried(%s) = %v", name, isAddedByFleet(name))
		}
	}
	if PackageCheckParameter != document.PackageCheckNeedsUpgrade {
		t.Errorf("a package check is marked with %s", document.PackageCheckNeedsUpgrade)
	}
	if mark := document.SecretMark("/a", 1); !strings.HasPrefix(mark, SecretMark+"/a:") {
		t.Errorf("a secret is written as %s", mark)
	}
}

func TestBuiltInRoles(t *testing.T) {
	for name, want := range map[string][]string{
		"viewer":  {ReadHosts, ReadCommands, ReadParameters, ReadFleet},
		"auditor": {ReadHosts, ReadCommands, ReadParameters, ReadFleet, ReplaySession},
		"patcher": {ReadHosts},
	} {
		p := OfRules(BuiltIn(name).Rules)
		got := slices.DeleteFunc([]string{
			ReadHosts, ReadCommands, ReadParameters, ReadFleet, ReplaySession, SendCommand, StartSession, "GetSecrets", "CreateBackup",
		}, func(operation string) bool { return !p.Unlimited(operation) })
		if !slices.Equal(got, want) {
			t.Errorf("%s has %v without limits, want %v", name, got, want)
		}
	}
}
