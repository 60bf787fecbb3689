package archive

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/system/blob"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// voter is the leader of a single-voter fleet.
type voter struct {
	fsm       *raftfsm.FSM
	histories *blob.Store

	mu    sync.Mutex    // guards what follows
	index uint64        // index of the last entry
	ahead time.Duration // clock offset
}

func (v *voter) OtherVoters() []fleet.NodeID                        { return nil }
func (v *voter) QuorumRPC() *rpc.Client                             { return nil }
func (v *voter) Histories() *blob.Store                             { return v.histories }
func (v *voter) FetchHistory(context.Context, *fleet.Command) error { return nil }
func (v *voter) ForgetHistory()                                     {}
func (v *voter) FSM() *raftfsm.FSM                                  { return v.fsm }
func (v *voter) Read(context.Context) (*state.Store, error)         { return v.fsm.Store(), nil }
func (v *voter) Stamp() time.Time                                   { return v.Now() }
func (v *voter) Log(string) *slog.Logger                            { return slog.New(slog.DiscardHandler) }

func (v *voter) Now() time.Time {
	v.mu.Lock()
	defer v.mu.Unlock()
	return time.Now().Add(v.ahead)
}

func (v *voter) Propose(_ context.Context, body entry.Body) (raftfsm.Answer, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	b, err := entry.Encode(body)
	if err != nil {
		return raftfsm.Answer{}, err
	}
	v.index++
	return v.fsm.Apply(&raft.Log{Index: v.index, Data: b}).(raftfsm.Answer), nil
}

// The leader removes only the commands that ended thirty days ago.
func TestOldCommandsAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		histories, err := blob.Open(t.TempDir(), Room)
		if err != nil {
			t.Fatal(err)
		}
		defer histories.Close()
		v := &voter{fsm: raftfsm.New("fleet"), histories: histories}
		old := &fleet.Command{
			ID: "00000000-0000-4000-8000-000000000001", Created: time.Now().UnixNano(), Ended: time.Now().UnixNano(),
			Attempt: 1, Targets: []fleet.NodeID{"mi-00000000000000001"},
		}
		txn := v.fsm.Store().Write()
		txn.PutFleet(state.Fleet{ID: "fleet", Genesis: true})
		txn.SetFeatures(entry.MaxLevel, 1)
		txn.PutCommand(old)
		txn.PutRequest(&state.Request{Kind: entry.KindSendCommand, Object: string(old.ID)})
		txn.Commit()
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			New(v).Lead(ctx)
		}()
		time.Sleep(retireEvery + 2*retireFirst)
		if v.fsm.Store().Command(old.ID) == nil {
			t.Fatal("a command is gone that ended an hour ago")
		}
		v.mu.Lock()
		v.ahead = entry.KeptFor
		v.mu.Unlock()
		time.Sleep(retireEvery + 2*retireFirst)
		if v.fsm.Store().Command(old.ID) != nil {
			t.Error("a command is there that ended thirty days ago")
		}
		cancel()
		<-ended
	})
}
