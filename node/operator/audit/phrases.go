package audit

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// A phrase describes an action.
type phrase struct{ present, past string }

func (p phrase) followedBy(words string) phrase {
	return phrase{p.present + optional(" ", words), p.past + optional(" ", words)}
}

// A wording is the parts of a phrase.
type wording struct {
	verb phrase

	// One of these follows the verb. Denied requests often have no target.
	named   string // precedes the name of the action's target
	unnamed string // stands for the target
}

// wordings has the actions whose names are not plain English.
var wordings = map[string]wording{
	"AddTagsToResource":           {phrase{"label", "labeled"}, "", "a host"},
	"RemoveTagsFromResource":      {phrase{"remove labels from", "removed labels from"}, "", "a host"},
	"ListTagsForResource":         {phrase{"read the labels of", "read the labels of"}, "", "a host"},
	"DeregisterManagedInstance":   {phrase{"remove", "removed"}, "host", "a host"},
	"RenameNode":                  {phrase{"rename", "renamed"}, "host", "a host"},
	"DescribeInstanceInformation": {phrase{"read", "read"}, "host", "the list of hosts"},
	"CreateActivation":            {phrase{"create", "created"}, "join token", "a join token"},
	"DeleteActivation":            {phrase{"revoke", "revoked"}, "join token", "a join token"},
	"DescribeActivations":         {phrase{"list", "listed"}, "join token", "join tokens"},
	"CreateLease":                 {phrase{"issue temporary access", "issued temporary access"}, "", ""},
	"RevokeLease":                 {phrase{"revoke", "revoked"}, "the access of", "someone's access"},
	"DescribeLeases":              {phrase{"list temporary access", "listed temporary access"}, "", ""},
	"DescribeHostAccess":          {phrase{"review the access to", "reviewed the access to"}, "", "hosts"},
	"ListPastAccess":              {phrase{"review past access to", "reviewed past access to"}, "", "hosts"},
	"CheckAccess":                 {phrase{"check a permission", "checked a permission"}, "on", ""},
	"RelaySession":                {phrase{"connect to", "connected to"}, "", "a host"},
	"PlanLogin":                   {phrase{"log someone in", "logged someone in"}, "", ""},
	"ScheduleBackup":              {phrase{"change", "changed"}, "backup schedule", "a backup schedule"},
	"PutProgram":                  {phrase{"upload", "uploaded"}, "agent binary", "an agent binary"},
	"PlanResume":                  {phrase{"preview resuming automation", "previewed resuming automation"}, "", ""},
	"ListAudit":                   {phrase{"read the audit trail", "read the audit trail"}, "for", ""},
	"VerifyAudit":                 {phrase{"verify the audit trail", "verified the audit trail"}, "", ""},
	"ExportAudit":                 {phrase{"export", "exported"}, "audit lines", "the audit trail"},
	fleet.ActionChangeTrust:       {phrase{"change the voters", "changed the voters"}, "to", ""},
	fleet.ActionJoin:              {phrase{"join the fleet", "joined the fleet"}, "as", ""},
	fleet.ActionLeave:             {phrase{"leave the fleet", "left the fleet"}, "as", ""},
	fleet.ActionLogin:             {phrase{"log in", "logged in"}, "at", ""},
}

// verbs has the first words of actions that need more than "ed" in the past tense, or a plainer word.
var verbs = map[string]phrase{
	"annotate": {"tag", "tagged"},
	"apply":    {"apply", "applied"},
	"copy":     {"copy", "copied"},
	"define":   {"change", "changed"},
	"describe": {"read", "read"},
	"get":      {"read", "read"},
	"local":    {"read the local", "read the local"},
	"lose":     {"lose", "lost"},
	"put":      {"save", "saved"},
	"query":    {"query", "queried"},
	"read":     {"read", "read"},
}

// uniqueNouns has the things of which a fleet has one.
var uniqueNouns = []string{
	"caller identity", "coverage", "exposure", "feature level", "gossip key", "inventory", "quorum", "root key", "secret key", "status", "trust",
}

// phraseOf describes a line's action with its target.
func phraseOf(r *fleet.AuditRecord) phrase {
	w := wordingOf(r)
	target := cmp.Or(word(shortTarget(r)), hostNames(r))
	if target == "" {
		return w.verb.followedBy(w.unnamed)
	}
	return w.verb.followedBy(w.named).followedBy(target)
}

// wordingOf also works for the actions of a newer release, because most names are a verb and a noun.
func wordingOf(r *fleet.AuditRecord) wording {
	if special, ok := wordings[r.Action]; ok {
		if removesSchedule(r) {
			special.verb = phrase{"delete", "deleted"}
		}
		return special
	}

	first, noun, _ := strings.Cut(plainWords(r.Action), " ")
	if operation := r.Detail["Operation"]; first == "define" && operation != "" {
		first = plainWords(operation) // such as "create" or "delete"
	}
	verb, irregular := verbs[first]
	if !irregular {
		verb = phrase{present: first, past: strings.TrimSuffix(first, "e") + "ed"}
	}

	if first == "local" {
		return wording{verb, noun, noun}
	}
	return wording{verb, noun, withArticle(noun)}
}

func removesSchedule(r *fleet.AuditRecord) bool {
	var req struct{ Remove bool }
	return r.Action == "ScheduleBackup" && json.Unmarshal([]byte(r.Detail["Request"]), &req) == nil && req.Remove
}

func withArticle(noun string) string {
	switch {
	case slices.Contains(uniqueNouns, noun):
		return "the " + noun
	case noun == "", noun == "automation", noun == "command output", strings.HasSuffix(noun, "s"):
		return noun
	case strings.ContainsAny(noun[:1], "aeio"):
		return "an " + noun
	}
	return "a " + noun
}
