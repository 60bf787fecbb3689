package runbooks

// A stored version of a runbook has its text and three attributes:
//   - the owner, whose permissions it uses
//   - the host on which scripts and webhooks run, unless their step names one
//   - the pins: the versions that the documents and runbooks that it calls had when it was stored,
//     so that a later edit of those does not change what it runs

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/runbook"
	"fleet/node/spec/window"
)

// Draft is a new version of a runbook.
type Draft struct {
	Name    string
	Content []byte // if nil, Put keeps the content and the pins of the default version
	Path    string // file path for error messages; defaults to Name

	// Owner names a service account, or the caller to take ownership. If Owner is empty, a service
	// account that owns the runbook remains its owner; otherwise the signer becomes the owner.
	Owner fleet.OperatorName

	// Host is the name or ID of the host for scripts and webhooks that name none. If it is empty,
	// the runbook keeps its host, or else gets that of DefaultHostTarget.
	Host string

	Force bool // Put creates a version even if nothing has changed
}

// Check validates the text of a runbook without a fleet. Errors and warnings start with PATH:LINE.
func Check(path string, content []byte) (rb *runbook.Runbook, warnings []string, err error) {
	if _, err := document.Parse(content); err == nil {
		return nil, nil, fleet.CodeErrorf(fleet.Invalid, "InvalidDocumentContent", "%s is a command document, not a runbook (schemaVersion 0.3)", path).
			WithHint("store it with: fleet document put %s", path)
	}

	rb, problems := runbook.Read(content)
	warnings, err = definitions.Report(path, problems)
	return rb, warnings, err
}

// Put stores a runbook and makes that version the default. It creates no version if the content,
// the owner, the host and the pins are unchanged, unless the runbook has a Problem.
func Put(ctx context.Context, api *client.Client, d Draft) (_ definitions.PutResult, err error) {
	if err := window.CheckName(d.Name); err != nil {
		return definitions.PutResult{}, err
	}

	var kept *fleet.DefinitionView // the version whose content and pins are reused; nil for new content
	if d.Content == nil {
		if kept, err = find(ctx, api, d.Name); err != nil {
			return definitions.PutResult{}, err
		}
		d.Content = kept.Bytes()
	}

	version := definitions.Owned{
		Type:    fleet.RunbookType,
		Name:    d.Name,
		Content: d.Content,
		Status:  func() (definitions.Status, error) { return draftStatus(ctx, api, d) },
		Attributes: func(old *fleet.DefinitionView) (map[string]string, error) {
			attributes, err := Attributes(ctx, api, d, old)
			if err != nil {
				return nil, err
			}
			if kept != nil {
				replacePins(attributes, kept)
			}
			return attributes, nil
		},
	}
	done, err := version.Put(ctx, api)
	if err != nil {
		return done, err
	}
	if done.Version == 1 { // the only version is the default
		return done, nil
	}

	inUse, err := find(ctx, api, d.Name)
	if err != nil {
		return done, err
	}
	if inUse.Version >= done.Version {
		return done, nil
	}

	// An older version has the label "default". Removing the label puts the newest one in use.
	done.Unchanged = false
	const remove = true
	_, err = definitions.Label(ctx, api, fleet.RunbookType, d.Name, []string{fleet.DefaultLabel}, remove)
	return done, err
}

// draftStatus returns the status of the runbook that d replaces. It is zero if there is none or
// d is forced, which makes Owned.Put create a new version.
func draftStatus(ctx context.Context, api *client.Client, d Draft) (definitions.Status, error) {
	found, err := api.Runbooks(ctx, d.Name)
	if len(found) == 0 || d.Force {
		return definitions.Status{}, err
	}
	return StatusOf(&found[0]), nil
}

// replacePins replaces the pins in attributes with those of a stored version, which may have none.
func replacePins(attributes map[string]string, from *fleet.DefinitionView) {
	delete(attributes, runbook.PinnedAttribute)
	if pins := from.Attributes[runbook.PinnedAttribute]; pins != "" {
		attributes[runbook.PinnedAttribute] = pins
	}
}

// StatusOf returns the status of a runbook.
func StatusOf(v *fleet.RunbookView) definitions.Status {
	return definitions.Status{Owner: v.Owner, Paused: v.Paused, Problem: v.Problem}
}

// Attributes validates a draft and returns the attributes of its version: the owner, the host
// and the pins. old is the newest version; it may be nil, zero or removed.
func Attributes(ctx context.Context, api *client.Client, d Draft, old *fleet.DefinitionView) (map[string]string, error) {
	return AttributesWith(ctx, api, definitions.Store(ctx, api), d, old)
}

// AttributesWith is Attributes with documents and runbooks from store.
func AttributesWith(ctx context.Context, api *client.Client, store commandbuild.Store, d Draft,
	old *fleet.DefinitionView) (map[string]string, error) {
	path := cmp.Or(d.Path, d.Name)
	rb, _, err := Check(path, d.Content)
	if err != nil {
		return nil, err
	}

	host, err := hostOf(ctx, api, d.Host, old)
	if err != nil {
		return nil, err
	}
	if host == "" && NeedsHost(rb) {
		host, err = defaultHost(ctx, api)
		if err != nil {
			return nil, err
		}
	}

	pins, problems, err := pin(store, d.Name, rb)
	if err != nil {
		return nil, err
	}

	attributes := definitions.OwnerAttributes(old, string(d.Owner))
	if host != "" {
		attributes[runbook.HostAttribute] = host
	} else {
		problems = append(problems, missingHostProblems(rb, path)...)
	}

	// Report missing documents and missing hosts together, in the order of the file.
	slices.SortStableFunc(problems, func(a, b document.Problem) int { return cmp.Compare(a.Line, b.Line) })
	if _, err := definitions.Report(path, problems); err != nil {
		return nil, err
	}

	if len(pins) > 0 && !rb.FollowDocuments {
		encoded, err := json.Marshal(pins)
		if err != nil {
			return nil, err
		}
		attributes[runbook.PinnedAttribute] = string(encoded)
	}
	return attributes, nil
}

// hostOf returns the ID of the named host, or else that of the old version's host.
func hostOf(ctx context.Context, api *client.Client, name string, old *fleet.DefinitionView) (string, error) {
	if name == "" {
		if old == nil || old.Removed {
			return "", nil
		}
		return old.Attributes[runbook.HostAttribute], nil
	}

	hosts, err := targets.NewDirectory(ctx, api)
	if err != nil {
		return "", err
	}
	found, err := hosts.Expand("", []string{name})
	if err != nil {
		return "", err
	}
	if len(found) != 1 {
		return "", operator.Usagef("%s matches %d hosts, but scripts and webhooks run on one", name, len(found))
	}
	return string(found[0].InstanceId), nil
}

// DefaultHostTarget is the saved target that names the fleet's default host for scripts and webhooks.
// It is resolved when a runbook is stored, so editing it later cannot move the scripts of stored ones.
const DefaultHostTarget = "script-host"

// defaultHost returns the ID of the host in DefaultHostTarget, or "" if there is no such target.
func defaultHost(ctx context.Context, api *client.Client) (string, error) {
	_, err := targets.FindSaved(ctx, api, DefaultHostTarget)
	if fleet.KindOf(err) == fleet.NotFound || fleet.KindOf(err) == fleet.Denied {
		return "", nil // the caller reports the steps that need a host
	}
	if err != nil {
		return "", err
	}
	return hostOf(ctx, api, "@"+DefaultHostTarget, nil)
}

// NeedsHost reports whether a runbook can be stored only with a host for its scripts and webhooks.
func NeedsHost(rb *runbook.Runbook) bool { return slices.ContainsFunc(rb.Steps, needsHost) }

// CheckReferences fails if store lacks a document or runbook that the named runbook runs.
func CheckReferences(store commandbuild.Store, name string, rb *runbook.Runbook) error {
	for _, ref := range rb.References() {
		asked := document.NameOf(ref.Name)
		if ref.Type == fleet.RunbookType && asked == name {
			continue
		}
		if err := pinReference(store, runbook.Pins{}, ref.Type, asked); err != nil {
			return err
		}
	}
	return nil
}

// needsHost reports whether a step runs on the runbook's host.
func needsHost(s *runbook.Step) bool {
	runsAnywhere := s.Action == runbook.ActionScript || s.Action == runbook.ActionWebhook
	return runsAnywhere && s.Inputs["InstanceId"] == nil
}

// missingHostProblems reports the steps that need the runbook's host.
func missingHostProblems(rb *runbook.Runbook, path string) (problems []document.Problem) {
	for _, s := range rb.Steps {
		if needsHost(s) {
			problems = append(problems, document.Problem{
				Line:  s.Line,
				Where: "step " + s.Name,
				Text: s.Action + " needs a host: add the input InstanceId, set a default with: fleet target put " + DefaultHostTarget +
					" HOST, or set it once with: fleet runbook put " + path + " --host HOST",
			})
		}
	}
	return problems
}
