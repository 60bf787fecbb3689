package s3export

// An upload can fail in two ways. A rejection (rejectf) is permanent, as when the output no longer
// exists anywhere. Any other error is temporary, and the upload can be retried.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/sinks"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/mask"
	"fleet/node/lib/wire"
	"fleet/node/spec/actions"
	"fleet/node/system/outbound"
)

// withheld replaces the output of a command that could have printed a secret on a host of release 0.6.0.
const withheld = "fleet did not upload this output, because the command uses a secret parameter.\n"

// Output uploads what each step of a finished invocation printed, as
// PREFIX/COMMAND/HOST/PLUGIN/STEP/stdout and stderr. As in SSM, an empty stream has no object.
// If some streams are lost, the others are uploaded before the error is returned.
func (u *Uploader) Output(ctx context.Context, id fleet.CommandID, host fleet.NodeID, prefix string) error {
	c := u.host.Store().Command(id)
	if c == nil {
		return rejectf("cannot upload the output of command %s: the command was pruned", id)
	}
	detail, err := u.fetchDetail(ctx, c, host)
	if err != nil {
		return wrapUnreadable(err)
	}
	if detail == nil { // the host reported no steps
		return nil
	}

	// Hosts of release 0.6.0 do not mask their output, so it is withheld if the command uses a secret. The
	// granted secrets are masked in any case, because the host may have been upgraded since it ran.
	withhold := !u.host.MasksOutput(host) && u.exposesSecret(c)
	granted, err := u.host.GrantedSecrets(host)
	if err != nil {
		return err
	}
	secretsToMask := new(mask.Set)
	secretsToMask.Add(granted...)

	streamNames := []string{"stdout", "stderr"}
	var firstRejection error
	for i, folder := range stepFolders(c.DocumentName, detail.Steps) {
		for j, stream := range []runcmd.StreamDetail{detail.Steps[i].Stdout, detail.Steps[i].Stderr} {
			if stream.Total == 0 {
				continue
			}
			if withhold {
				stream = runcmd.StreamDetail{Total: uint64(len(withheld)), Stored: uint64(len(withheld)), Inline: []byte(withheld)}
			}

			key := path.Join(prefix, string(id), string(host), folder, streamNames[j])
			err := u.putStream(ctx, key, host, &stream, secretsToMask)
			if failure, ok := errors.AsType[*sinks.Error](err); ok && failure.Rejected {
				firstRejection = cmp.Or(firstRejection, err)
			} else if err != nil {
				return err
			}
		}
	}
	return firstRejection
}

// fetchDetail returns the steps of an invocation, or nil if the host reported none.
func (u *Uploader) fetchDetail(ctx context.Context, c *fleet.Command, host fleet.NodeID) (*runcmd.Detail, error) {
	index, ok := slices.BinarySearch(c.Targets, host)
	if !ok {
		return nil, rejectf("%s is not a target of command %s", host, c.ID)
	}

	row := u.host.Store().Invocation(c.ID, uint32(index))
	if c.History != nil { // the results have moved from the state to an archive
		rows, err := u.host.History(ctx, c)
		if err != nil && ctx.Err() == nil && allNotFound(perHostErrors(err)) {
			return nil, rejectf("cannot upload the output of command %s: no voter has its results", c.ID)
		}
		if err != nil {
			return nil, err
		}
		row = &rows[index]
	}
	if row == nil || !row.State.Final() { // the row may have been archived a moment ago
		return nil, fmt.Errorf("the result of command %s on %s is not available yet", c.ID, host)
	}

	detail, err := u.host.Detail(ctx, c, row)
	if kind := fleet.KindOf(err); kind == fleet.Invalid || kind == fleet.TooLarge {
		return nil, rejectf("cannot upload the output of command %s on %s: %w", c.ID, host, err)
	}
	return detail, u.classify(ctx, err, host, path.Join(string(c.ID), string(host)))
}

// putStream uploads one stream with its secrets masked. The content is either inline, or in a blob
// that must be fetched.
func (u *Uploader) putStream(ctx context.Context, key string, host fleet.NodeID, s *runcmd.StreamDetail, secrets *mask.Set) error {
	if s.Stored == 0 {
		return rejectf("cannot upload %s: the host could not store the output", key)
	}

	write := func(to io.Writer) error {
		w := secrets.NewWriter(to)
		if s.Blob.IsZero() {
			_, err := w.Write(s.Inline)
			flushErr := w.Flush()
			return cmp.Or(err, flushErr)
		}

		r, err := u.host.Blob(ctx, host, s.Blob)
		if err != nil {
			return wrapUnreadable(u.classify(ctx, err, host, key))
		}
		defer r.Close()
		_, err = io.Copy(w, r)
		flushErr := w.Flush()
		return cmp.Or(wrapUnreadable(err), flushErr)
	}

	object := outbound.S3Object{Key: key, ContentType: "text/plain; charset=utf-8", Write: write}
	if s.Truncated() {
		object.Metadata = map[string]string{"Truncated-From": fmt.Sprint(s.Total)}
	}
	return u.bucket.Put(ctx, object)
}

// classify turns a failed blob lookup into a permanent rejection if every host that could have
// the blob returned NotFound.
func (u *Uploader) classify(ctx context.Context, err error, host fleet.NodeID, what string) error {
	if err == nil || ctx.Err() != nil {
		return err
	}

	// The last error is from the host that ran the command. If that host was removed, it will never
	// answer, so it counts as not having the blob.
	all := perHostErrors(err)
	if len(all) > 0 && u.host.Store().Node(host) == nil {
		all[len(all)-1] = fleet.Errorf(fleet.NotFound, "the host was removed")
	}
	if allNotFound(all) {
		return rejectf("cannot upload %s: the output was deleted to free disk space, or lost", what)
	}
	return fmt.Errorf("cannot read %s: %w", what, err)
}

// perHostErrors returns the error of each host that was asked for a blob.
func perHostErrors(err error) []error {
	var joined interface{ Unwrap() []error }
	if !errors.As(err, &joined) {
		return nil
	}
	return slices.Clone(joined.Unwrap())
}

func allNotFound(errs []error) bool {
	return len(errs) > 0 && !slices.ContainsFunc(errs, func(err error) bool { return fleet.KindOf(err) != fleet.NotFound })
}

// exposesSecret reports whether a command's steps could read a secret parameter. If that
// cannot be determined, it assumes so.
func (u *Uploader) exposesSecret(c *fleet.Command) bool {
	d, err := document.Parse(u.host.Store().Content(c.Document))
	var parameters wire.StringMap
	if err != nil || wire.Unmarshal(c.Parameters, &parameters) != nil {
		return true
	}
	exposed, err := document.ExposesSecret(d, parameters)
	return exposed || err != nil
}

// stepFolders returns a distinct PLUGIN/STEP for each step. The names come from the host.
func stepFolders(documentName string, steps []runcmd.StepDetail) []string {
	var folders []string
	for _, s := range steps {
		// Match SSM's object keys: for schema 1.2 it names the step "0.PLUGIN", and SSM's own versions
		// of these two documents use that schema.
		if s.Name == s.Plugin || documentName == "AWS-RunShellScript" || documentName == "AWS-RunPowerShellScript" {
			s.Name = "0." + s.Plugin
		}

		folder := keySegment(cmp.Or(actions.All[s.Plugin].SSMName, s.Plugin)) + "/" + keySegment(s.Name)
		for slices.Contains(folders, folder) {
			folder += "_"
		}
		folders = append(folders, folder)
	}
	return folders
}

// unsafeInKey matches a character outside a safe set, or a name that is empty or only dots.
var unsafeInKey = lazyregexp.New(`[^\pL\pN ._-]|^\.*$`)

// keySegment makes a name safe for an S3 key. It drops colons, as SSM does, and replaces
// characters that would allow path traversal.
func keySegment(name string) string {
	return unsafeInKey.ReplaceAllString(strings.ReplaceAll(name, ":", ""), "_")
}
