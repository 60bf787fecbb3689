package upgrade

// TestMakeSamples copies this file into the source of the last release, so that the expected values
// come from that release's code. It must compile there, and use nothing else in this package.

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"testing"

	"filippo.io/age"
	"github.com/hashicorp/raft"

	"fleet/node/cluster/backup"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm"
	"fleet/raftfsm/quorum"
)

// The files of a sample. It also has one or more backups, named *.backup.
const (
	voterFile   = "voter.zip"    // the data directory of a stopped voter, without its keys
	keyFile     = "backup.key"   // opens the backups
	summaryFile = "summary.json" // a summary
)

// A summary is what a release computes from a sample.
type summary struct {
	ComputedBy string // the release
	Voter      voterSummary
	Backups    map[string]backupSummary // by file name
}

type voterSummary struct {
	State    stateSummary
	Entries  map[uint32]int // log entries, by the feature level at which they were applied
	Rejected []uint64       // the indexes of the entries that Apply rejected
}

type backupSummary struct {
	State    stateSummary
	Envelope bool
}

type stateSummary struct {
	Level        uint32
	Index        uint64
	Hash         string
	AuditLines   uint64
	AuditHead    string
	OpenCommands int
	OpenRuns     int
}

// summarize opens the sample in dir. It also returns the replayed voter.
func summarize(t *testing.T, dir string) (summary, *replayed) {
	t.Helper()
	voter := replay(t, filepath.Join(dir, voterFile))
	s := summary{
		Voter:   voterSummary{State: summarizeState(voter.FSM), Entries: voter.entries, Rejected: voter.rejected},
		Backups: map[string]backupSummary{},
	}

	keys, err := age.ParseIdentities(bytes.NewReader(readFile(t, filepath.Join(dir, keyFile))))
	testcheck.NoError(t, err)
	files, err := filepath.Glob(filepath.Join(dir, "*.backup"))
	testcheck.NoError(t, err)
	for _, file := range files {
		s.Backups[filepath.Base(file)] = summarizeBackup(t, readFile(t, file), keys)
	}
	return s, voter
}

func summarizeState(f *raftfsm.FSM) stateSummary {
	store := f.Store()
	s := stateSummary{
		Level:      store.Features(),
		Index:      f.Applied(),
		Hash:       f.Hash().String(),
		AuditLines: store.Audit().Seq,
		AuditHead:  store.Audit().Hash.String(),
		OpenRuns:   len(store.OpenExecutions()),
	}
	for _, c := range store.AllCommands() {
		if c.Open() {
			s.OpenCommands++
		}
	}
	return s
}

func summarizeBackup(t *testing.T, encrypted []byte, keys []age.Identity) backupSummary {
	t.Helper()
	b, err := backup.Read(bytes.NewReader(encrypted), keys...)
	testcheck.NoError(t, err)

	// Read unwraps an envelope, so only the plaintext shows that there was one.
	decrypted, err := age.Decrypt(bytes.NewReader(encrypted), keys...)
	testcheck.NoError(t, err)
	plaintext, err := io.ReadAll(decrypted)
	testcheck.NoError(t, err)
	return backupSummary{State: summarizeState(b.FSM), Envelope: bytes.Contains(plaintext, []byte("FLEETENV"))}
}

// replayed is a state machine that records the outcome of each entry, and its audit lines.
type replayed struct {
	*raftfsm.FSM
	entries  map[uint32]int
	rejected []uint64
	lines    map[uint64]string // by sequence number
	dir      string            // the unpacked data directory
}

func (f *replayed) Append(seq uint64, line []byte) { f.lines[seq] = string(line) }

func (*replayed) Sync() {}

func (f *replayed) Apply(log *raft.Log) any {
	f.entries[f.Store().Features()]++
	answer := f.FSM.Apply(log).(raftfsm.Answer)
	if answer.Err != nil {
		f.rejected = append(f.rejected, log.Index)
	}
	return answer
}

// replay unpacks a voter's data directory, opens its store as a voter does, and applies the whole log.
func replay(t *testing.T, archive string) *replayed {
	t.Helper()
	files, err := zip.OpenReader(archive)
	testcheck.NoError(t, err)
	defer files.Close()
	dir := t.TempDir()
	testcheck.NoError(t, os.CopyFS(dir, files))

	var host struct {
		Fleet fleet.ID     `json:"fleet"`
		Node  fleet.NodeID `json:"node"`
	}
	testcheck.NoError(t, json.Unmarshal(readFile(t, filepath.Join(dir, "fleet.json")), &host))
	store, err := quorum.OpenRecovery(filepath.Join(dir, "quorum"), host.Node)
	testcheck.NoError(t, err)
	defer store.Close()

	f := &replayed{FSM: raftfsm.New(host.Fleet), entries: map[uint32]int{}, lines: map[uint64]string{}, dir: dir}
	f.SetTrail(f)
	testcheck.NoError(t, store.Load(f))
	return f
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	testcheck.NoError(t, err)
	return content
}
