package run

import (
	"encoding/json"
	"slices"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

// DryRun returns a command that reports what a task's document would change. Choose its hosts
// with Command.On.
//
// store may have versions that the fleet lacks, for which unstored returns true. A command carries
// the content of everything that its document refers to, so hosts do not need them to be stored.
// It only must not list them in Uses, which voters compare with their state. Voters then allow it
// only if the sender's role permits values and documents of their own.
func DryRun(store commandbuild.Store, task *fleet.WindowTask, unstored func(ssm.Use) bool, comment string) (*Command, error) {
	req, err := commandbuild.Task(store, task, commandbuild.SamplePseudoParameters(task.Name))
	if err != nil {
		return nil, err
	}

	content, d, err := commandbuild.BoundDocument(store, req)
	if err != nil {
		return nil, err
	}
	req.Parameters, err = document.MarkQuoting(d, req.Parameters)
	if err != nil {
		return nil, err
	}

	// Unless the document is built in, it is the first use.
	if !definition.BuiltIn(req.DocumentName) && unstored(req.Uses[0]) {
		if err := wrapInRunDocument(req, content, d); err != nil {
			return nil, err
		}
	}

	req.Uses = slices.DeleteFunc(req.Uses, unstored)
	req.Parameters[document.DryRunOnly] = []string{"true"}
	req.Comment = comment
	req.TimeoutSeconds = int(DefaultDelivery.Seconds())
	req.MaxConcurrency = fleet.Unlimited
	req.MaxErrors = fleet.Unlimited
	req.OnOffline = string(fleet.AbandonOffline)
	return &Command{request: *req}, nil
}

// wrapInRunDocument makes a bound request run its document through AWS-RunDocument, because only a
// nested document can be carried.
func wrapInRunDocument(req *ssm.SendCommandRequest, content []byte, d *document.Document) error {
	const runner = "AWS-RunDocument"

	reference := req.DocumentName + ":" + req.DocumentVersion
	own, carried, err := document.ForNesting(d, req.Parameters)
	if err != nil {
		return err
	}
	ownJSON, err := json.Marshal(own)
	if err != nil {
		return err
	}
	sourceJSON, err := json.Marshal(map[string]string{"name": reference})
	if err != nil {
		return err
	}

	req.Parameters = carried
	req.Parameters[document.Documents] = append(carried[document.Documents], reference+"\n"+string(content))
	req.Parameters["sourceType"] = []string{"SSMDocument"}
	req.Parameters["sourceInfo"] = []string{string(sourceJSON)}
	req.Parameters["documentParameters"] = []string{string(ownJSON)}

	runnerContent, _, _ := document.Builtin(runner) // it is embedded
	req.DocumentName = runner
	req.DocumentVersion = ""
	req.DocumentHash = fleet.Sum(runnerContent).String()
	return nil
}
