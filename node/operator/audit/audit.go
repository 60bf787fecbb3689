// Package audit searches, exports and verifies the audit trail for an operator.
package audit

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/protocol/auditformat"
)

// List calls each with the matching lines, oldest first. line is valid only during the call. A filter by
// operator also finds people by their names at their identity provider.
func List(ctx context.Context, api *client.Client, req fleet.ListAuditRequest,
	each func(r *fleet.AuditRecord, line []byte) error) (_ *fleet.ListAuditResult, err error) {
	req.Operators, err = WithStoredNames(ctx, api, req.Operators)
	if err != nil {
		return nil, err
	}
	return listLines(ctx, api, req, each)
}

func listLines(ctx context.Context, api *client.Client, req fleet.ListAuditRequest,
	each func(r *fleet.AuditRecord, line []byte) error) (*fleet.ListAuditResult, error) {
	return api.ListAudit(ctx, req, func(line []byte) error {
		var r fleet.AuditRecord
		if err := json.Unmarshal(line, &r); err != nil {
			return fmt.Errorf("response to ListAudit: %w", err)
		}
		return each(&r, line)
	})
}

// Export writes the lines of a period with their checkpoint, and verifies what it writes.
func Export(ctx context.Context, api *client.Client, period fleet.AuditPeriod, to io.Writer) (*Report, error) {
	r, w := io.Pipe()
	downloaded := make(chan error, 1)
	go func() {
		defer w.Close()
		downloaded <- download(ctx, api, period, io.MultiWriter(to, w))
	}()
	report, err := Verify(r, api.Fleet())

	// If Verify stopped early, this unblocks the download. Its ErrClosedPipe is then not the cause.
	_ = r.Close() // closing a pipe never fails
	downloadErr := <-downloaded

	switch {
	case downloadErr != nil && !errors.Is(downloadErr, io.ErrClosedPipe):
		return nil, downloadErr
	case err != nil:
		return nil, err
	case len(report.Problems) > 0:
		first := report.Problems[0]
		return nil, fleet.Errorf(fleet.Conflict, "the export does not verify: line %d: %s", first.Line, first.Message).
			WithHint("old lines may have expired meanwhile: try again, then run \"fleet audit verify\"")
	}
	return report, nil
}

// download writes the lines of an export without verifying them.
func download(ctx context.Context, api *client.Client, period fleet.AuditPeriod, to io.Writer) error {
	out := bufio.NewWriterSize(to, 32<<10)
	writeLine := func(line []byte) error {
		_, _ = out.Write(line) // WriteByte returns the same error
		return out.WriteByte('\n')
	}
	if err := api.ExportAudit(ctx, fleet.ExportAuditRequest{Period: period}, writeLine); err != nil {
		return err
	}
	return out.Flush()
}

// ExportFile is Export to a new file. It leaves no file after an error.
func ExportFile(ctx context.Context, api *client.Client, period fleet.AuditPeriod, path string) (*Report, error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return nil, fleet.Errorf(fleet.Conflict, "%s already exists", path).
			WithHint("choose a new file name; existing files are never overwritten")
	}
	if err != nil {
		return nil, err
	}

	report, err := Export(ctx, api, period, f)
	if err == nil {
		err = f.Sync()
	}
	if closeErr := f.Close(); err == nil {
		err = closeErr
	}
	if err != nil {
		_ = os.Remove(path) // best effort: a leftover file fails verification
		return nil, err
	}
	return report, nil
}

// A Report is the result of verifying an export.
//
// An export includes trust.json, the list of the voters who may sign it. Old versions of that file
// stay validly signed, so the keys of former voters could forge an export. A trust floor guards
// against that: it names the oldest version to accept.
type Report struct {
	auditformat.ExportReport

	// Anchored is set if the export is from the fleet that the caller expected. Without it,
	// the export is only consistent with itself.
	Anchored bool `json:"Anchored"`

	// TrustFloor is the highest floor that the export reaches.
	TrustFloor string `json:"TrustFloor,omitempty"`
}

// RequireFloor adds a problem if the export was signed under a trust.json below a floor.
func (r *Report) RequireFloor(floor identity.TrustFloor) {
	if !r.Anchored {
		return // the floor is for another fleet
	}
	if err := floor.Check(r.Trust); err != nil {
		r.Problems = append([]fleet.AuditProblem{{Line: 1, Message: "outdated signers: " + err.Error()}}, r.Problems...)
	}
}

// Weakness returns why a stolen former key could have forged an anchored export, or "". It returns ""
// if the export reaches a known floor.
func (r *Report) Weakness(known identity.TrustFloor) string {
	if !r.Anchored {
		return ""
	}
	if known.IsZero() {
		return r.Trust.Weakness()
	}
	if known.Check(r.Trust) == nil {
		return ""
	}

	// Any older export is below a current floor, which alone is no reason for doubt.
	if r.Trust.Floor().RootPin != known.RootPin {
		return fmt.Sprintf("trust.json version %d is not signed by the current root key", r.Trust.Version)
	}
	return r.Trust.Weakness()
}

// Verify checks an export without contacting a host. expected is the fleet that must have
// signed it, or empty if that is not known.
func Verify(r io.Reader, expected fleet.ID) (*Report, error) {
	report, err := auditformat.VerifyExport(r)
	if err != nil {
		return nil, err
	}

	if expected != "" && report.FleetId != "" && report.FleetId != expected {
		foreign := fleet.AuditProblem{
			Line:    1,
			Message: fmt.Sprintf("wrong fleet: the checkpoint is signed by fleet %s, not %s", report.FleetId, expected),
		}
		report.Problems = append([]fleet.AuditProblem{foreign}, report.Problems...)
	}
	return &Report{
		ExportReport: *report,
		Anchored:     expected != "" && report.FleetId == expected,
		TrustFloor:   report.Trust.Floor().String(),
	}, nil
}

// ParseFleet reads a fleet ID, or the fingerprint of a root key, which has the same digits.
func ParseFleet(text string) (fleet.ID, error) {
	groups := strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune("-: \t\r\n", r) })
	return fleet.ParseID(strings.ToLower(strings.Join(groups, "")))
}

// CheckAddress reports whether text is a valid value of the address filter.
func CheckAddress(text string) error {
	_, err := auditformat.ParseAddress(text)
	return err
}
