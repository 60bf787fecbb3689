package upgrade

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
)

// RecordFile is the name of the record in the data directory.
const RecordFile = "upgrade.json"

const (
	recordVersion = 1
	maxRecord     = 16 << 10
	maxReason     = 1 << 10
)

// Stage is the state of this host's upgrade.
type Stage string

// Stages. Pending lasts from before the binaries are swapped until the upgrade is confirmed or
// rolled back. The others are final.
const (
	Pending    Stage = "pending"
	Done       Stage = "done" // the new binary confirmed itself
	RolledBack Stage = "back" // the old binary was restored
)

// Build identifies a binary by version and digest.
type Build struct {
	Version string `json:"version"`
	Digest  string `json:"sha256"`
}

// Record describes this host's last upgrade, and is kept until the next one. The command's
// result is read from it, so the result survives agent restarts.
type Record struct {
	Format   int             `json:"format"` // always 1
	Command  fleet.CommandID `json:"command"`
	Attempt  uint32          `json:"attempt"`
	From     Build           `json:"from"`
	To       Build           `json:"to"`
	Program  string          `json:"program"`  // path of the service's binary
	Previous string          `json:"previous"` // path of the old binary's backup
	Stage    Stage           `json:"stage"`
	Began    int64           `json:"began"`           // Unix seconds, by this host's clock
	Ended    int64           `json:"ended,omitempty"` // when Stage became final
	Healthy  int             `json:"healthy_within"`  // seconds
	Tries    int             `json:"tries"`           // starts of the new binary while Pending
	Quorum   bool            `json:"quorum"`          // the host was a quorum member, and must be one again
	Reason   string          `json:"reason,omitempty"`
}

// end moves the record to a final stage.
func (r *Record) end(stage Stage, now time.Time, reason string) {
	r.Stage = stage
	r.Ended = now.Unix()
	r.Reason = reason
}

// ParseRecord reads a record.
func ParseRecord(b []byte) (*Record, error) {
	if len(b) > maxRecord {
		return nil, fleet.Errorf(fleet.TooLarge, "the upgrade record exceeds %d bytes", maxRecord)
	}

	// Read the format first: strict decoding would reject another format's fields with a confusing error.
	var head struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(b, &head); err != nil {
		return nil, fleet.Errorf(fleet.Corrupt, "cannot parse the upgrade record: %w", err)
	}
	if head.Format != recordVersion {
		return nil, fleet.Errorf(fleet.Corrupt, "the upgrade record has format %d; this release supports format %d",
			head.Format, recordVersion)
	}

	var r Record
	if err := wire.StrictJSON(b, &r); err != nil {
		return nil, fleet.Errorf(fleet.Corrupt, "cannot parse the upgrade record: %w", err)
	}

	switch r.Stage {
	case Pending, Done, RolledBack:
	default:
		return nil, fleet.Errorf(fleet.Corrupt, "the upgrade record has the unknown stage %.20q", r.Stage)
	}
	if _, err := fleet.ParseCommandID(string(r.Command)); err != nil {
		return nil, fleet.Errorf(fleet.Corrupt, "invalid upgrade record: %w", err)
	}
	for _, b := range []Build{r.From, r.To} {
		if _, err := fleet.ParseDigest(b.Digest); err != nil {
			return nil, fleet.Errorf(fleet.Corrupt, "invalid upgrade record: %w", err)
		}
	}
	if !filepath.IsAbs(r.Program) || !filepath.IsAbs(r.Previous) || r.Program == r.Previous {
		return nil, fleet.Errorf(fleet.Corrupt, "the upgrade record has invalid binary paths")
	}
	return &r, nil
}

// Encode returns the record's stored form.
func (r *Record) Encode() ([]byte, error) {
	r.Format = recordVersion
	r.Reason = cut(r.Reason, maxReason)
	b, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("encode the upgrade record: %w", err)
	}
	return append(b, '\n'), nil
}

// Load reads the record of a data directory; nil when there is none.
func Load(dir string) (*Record, error) {
	f, err := os.Open(filepath.Join(dir, RecordFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the upgrade record: %w", err)
	}

	b, err := bounded.Read(f, maxRecord)
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, fmt.Errorf("read the upgrade record: %w", err)
	}
	return ParseRecord(b)
}

// save writes the record atomically.
func save(dir string, r *Record) error {
	b, err := r.Encode()
	if err != nil {
		return err
	}

	tmp := filepath.Join(dir, RecordFile+".tmp")
	f, err := os.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("write the upgrade record: %w", err)
	}
	_, err = f.Write(b)
	err = errors.Join(err, f.Sync(), f.Close())
	if err == nil {
		err = os.Rename(tmp, filepath.Join(dir, RecordFile))
	}
	if err == nil {
		err = private.SyncDir(dir)
	}
	if err != nil {
		return fmt.Errorf("write the upgrade record: %w", err)
	}
	return nil
}

// update changes the record under the lock that the agent and the guard share. f receives nil
// if there is no record. Nothing is written if f returns false.
func update(dir string, f func(*Record) (*Record, bool, error)) (err error) {
	unlock, err := lock(filepath.Join(dir, RecordFile+".lock"))
	if err != nil {
		return fmt.Errorf("lock the upgrade record: %w", err)
	}
	defer func() { err = errors.Join(err, unlock()) }()

	r, err := Load(dir)
	if err != nil {
		return err
	}
	r, write, err := f(r)
	if err != nil || !write {
		return err
	}
	return save(dir, r)
}

// Confirm records that the new binary is healthy. It returns false if the upgrade was already
// rolled back.
func Confirm(dir string, to fleet.Digest, now time.Time) (confirmed bool, err error) {
	err = update(dir, func(r *Record) (*Record, bool, error) {
		if r == nil || r.To.Digest != to.String() {
			return r, false, nil
		}
		confirmed = r.Stage != RolledBack
		if r.Stage != Pending {
			return r, false, nil
		}
		r.end(Done, now, "")
		return r, true, nil
	})
	return confirmed, err
}

// cut shortens text to n bytes without splitting a character.
func cut(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for n > 0 && s[n]&0xc0 == 0x80 { // a UTF-8 continuation byte
		n--
	}
	return s[:n]
}
