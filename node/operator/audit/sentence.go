package audit

// This file describes each line of the trail as a sentence, for the CLI and the console.
//
// Much of a line comes from users: reasons, scripts, and the targets of denied requests. None of it may
// pass for fleet's own words. So every value goes through word or quote, and free text comes last.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/protocol/auditformat"
	"fleet/node/spec/bashism"
	"fleet/node/spec/unsealed"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// Sentence describes what a line records, as in `kim ran a command as root on web1: "uptime"`. earlier
// completes answers that do not describe their request. It may be nil.
func Sentence(r *fleet.AuditRecord, earlier Requests) string {
	text := singleSentence(r, earlier)
	if r.Count > 1 {
		return fmt.Sprintf("%d times: %s", r.Count, text)
	}
	return text
}

func singleSentence(r *fleet.AuditRecord, earlier Requests) string {
	switch {
	case r.Kind == fleet.AuditDenial:
		return denialSentence(r)
	case r.Kind == fleet.AuditEvent, r.Action == fleet.ActionEndSession:
		return eventSentence(r)
	case r.Outcome == fleet.OutcomeFailed:
		return actor(r) + " failed to " + attempt(r)
	case r.Outcome != fleet.OutcomeSuccess && r.Outcome != "":
		return actor(r) + " tried to " + attempt(r) + ", with an unknown result"
	}

	switch r.Action {
	case fleet.ActionStartSession:
		return sessionSentence(r)
	case fleet.ActionSessionCommand:
		return sessionCommandSentence(r)
	case fleet.ActionStartGroupUse, fleet.ActionEndGroupUse:
		return groupUseSentence(r)
	case ops.SendCommand.Name:
		return commandSentence(r)
	case ops.SignalExecution.Name:
		return signalSentence(r, earlier)
	case ops.RevokeLease.Name:
		return revocationSentence(r)
	case fleet.ActionLogin:
		return actor(r) + " logged in" + optional(" with role ", list(r.Detail["Roles"]))
	case ops.RenameNode.Name:
		return actor(r) + " renamed " + cmp.Or(word(r.Detail["Previous"]), "a host") + " to " + hostsOf(r)
	case fleet.ActionJoin:
		return hostsOf(r) + " joined the fleet"
	case fleet.ActionLeave:
		return hostsOf(r) + " left the fleet"
	case fleet.ActionChangeAddress:
		return hostsOf(r) + " moved to " + word(r.Address)
	}

	if role, ok := describeRole(r); ok {
		return actor(r) + " " + deed(r) + ", which " + role
	}
	if removesSchedule(r) {
		return actor(r) + " " + deed(r)
	}
	changes := strings.Join(describeChanges(r, describeContent(r.Detail["Content"]), "all permissions"), " ")
	return actor(r) + " " + deed(r) + because(cmp.Or(changes, r.Detail["Reason"]))
}

// Person returns who is accountable for a line, or "".
func Person(r *fleet.AuditRecord) string {
	if person := r.Detail[fleet.DetailPerson]; person != "" {
		return person
	}

	// The parent of a lease is the person who issued it. But that of a login is the console or provider,
	// which did not act. From release 0.5.0, a lease that only looks like a login was handled above.
	if r.Parent != "" && !isLoginName(r.Operator, r.Parent) {
		return string(r.Parent)
	}
	return string(r.Operator)
}

// isLoginName reports whether the name of a lease that parent issued looks like USER@PROVIDER.
func isLoginName(name, parent fleet.OperatorName) bool {
	// Approved access is named PARENT-ROLE-KEY.
	isAccessOfLogin := strings.Contains(string(parent), "@") && strings.HasPrefix(string(name), string(parent)+"-")
	return strings.Contains(string(name), "@") && !isAccessOfLogin
}

// actor returns the subject of a sentence.
func actor(r *fleet.AuditRecord) string {
	person := Person(r)
	switch {
	case person == fleet.RootOperator:
		return "The holder of the root key"
	case person == "" && r.Action == ops.GetSecrets.Name: // hosts read the secrets that are granted to them
		return hostsOf(r)
	case person == "":
		return "An unidentified client"
	case person == string(r.Operator), r.Operator == "":
		return word(person)
	case r.Detail[fleet.DetailApprovalRole] != "": // the role is more informative than the generated name of the key
		return word(person)
	}
	return word(person) + " (using " + word(string(r.Operator)) + ")"
}

func sessionSentence(r *fleet.AuditRecord) string {
	if r.Detail["Emergency"] != "" {
		return actor(r) + " opened an emergency session" + accountAndHosts(r) + because(r.Detail["Comment"])
	}

	reason := cmp.Or(r.Parameters["reason"], r.Detail[fleet.DetailApprovalReason])
	return actor(r) + " opened a session" + accountAndHosts(r) + approvalClause(r) + because(reason)
}

func sessionCommandSentence(r *fleet.AuditRecord) string {
	if omitted := r.Detail[fleet.DetailOmitted]; omitted != "" {
		return "The trail omits " + word(omitted) + " of the commands in the session of " + owner(r) + accountAndHosts(r)
	}
	delay := optional(", at ", word(r.Detail["Happened"]))
	return actor(r) + " ran a command in a session" + accountAndHosts(r) + approvalClause(r) + delay +
		because(r.Detail[fleet.DetailCommandLine])
}

func commandSentence(r *fleet.AuditRecord) string {
	name := r.Detail["Document"]
	what := "ran " + word(name)
	text := r.Detail["Comment"]

	switch name {
	case "AWS-RunShellScript", "AWS-RunPowerShellScript", "Fleet-RunShellScript":
		what = "ran a command"
		text = bashism.Typed(r.Parameters["commands"])
	case document.Copy:
		what = "copied files"
		text = r.Parameters["destination"]
	case document.Collect:
		what = "collected files"
		text = r.Parameters["source"]
	}

	isTransfer := name == document.Copy || name == document.Collect
	if isTransfer && r.Parameters["dryRun"] == "true" {
		what = "previewed a file transfer"
	}

	who := actor(r)
	if r.Detail["Execution"] != "" { // its owner may have been asleep
		who = "A run of " + who
	}
	redacted := optional(", with redacted ", list(strings.ReplaceAll(r.Parameters[unsealed.RedactedParameter], "\n", ",")))
	return who + " " + what + accountAndHosts(r) + approvalClause(r) + redacted + because(text)
}

func accountAndHosts(r *fleet.AuditRecord) string {
	account := optional(" as ", word(r.Account()))
	if groups := r.Detail["Groups"]; groups != "" {
		account += " (in " + list(groups) + ")"
	}
	return account + " on " + hostsOf(r)
}

func approvalClause(r *fleet.AuditRecord) string {
	role := optional(", with role ", word(r.Detail[fleet.DetailApprovalRole]))
	return role + optional(", approved by ", list(r.Detail[fleet.DetailApprovedBy]))
}

func revocationSentence(r *fleet.AuditRecord) string {
	var req struct{ Person bool }
	_ = json.Unmarshal([]byte(r.Detail["Request"]), &req) // without the request, the last case is still true

	switch {
	case req.Person:
		return actor(r) + " revoked all logins of " + word(r.Target)
	case r.Target == Person(r):
		return actor(r) + " logged out"
	}
	return actor(r) + " revoked the temporary access " + word(r.Target)
}

func denialSentence(r *fleet.AuditRecord) string {
	switch {
	case r.Action == fleet.ActionLogin:
		user := cmp.Or(word(r.Detail["User"]), "an unconfirmed user")
		return "The login of " + user + " at " + word(r.Target) + " was refused" + because(r.Detail["Reason"])
	case r.AccessHadEnded() && auditformat.IsRoutine(r.Action):
		return "A client of " + actor(r) + " was turned away, because their access had ended"
	case r.AccessHadEnded():
		return actor(r) + " tried to " + attempt(r) + " after their access had ended"
	}

	text := actor(r) + " was not allowed to " + attempt(r)
	if r.Operator == "" {
		claimed := cmp.Or(r.Detail["ClaimedOperator"], r.Detail["ClaimedName"])
		text += optional(", and claimed to be ", quote(claimed))
	}
	return text
}

// attempt describes what a request that did not succeed was meant to do.
func attempt(r *fleet.AuditRecord) string {
	// The target of such a command is the name of its document, followed by the hosts as they were typed.
	name, _, _ := strings.Cut(r.Target, " ")
	isCommand := r.Action == ops.SendCommand.Name
	where := optional(" on ", hostNames(r))
	if where == "" && r.Target != "" {
		where = " (" + quote(r.Target) + ")"
	}

	switch {
	case r.Action == fleet.ActionStartSession, isCommand && name == entry.SessionDocument:
		return "open a session" + optional(" as ", word(r.Account())) + where
	case isCommand:
		return "run a command" + where
	case r.Action == ops.SignalExecution.Name:
		return signalAttempt(r)
	}
	return phraseOf(r).present
}

// deed describes what a successful request did.
func deed(r *fleet.AuditRecord) string { return phraseOf(r).past }
