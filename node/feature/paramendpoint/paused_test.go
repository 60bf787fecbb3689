package paramendpoint

import (
	"reflect"
	"testing"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

func TestPauseKeepsOnlyWhatTheRestoreLost(t *testing.T) {
	at := func(name string, stamp int64) rpc.GrantedParameter {
		return rpc.GrantedParameter{Name: name, Versions: []rpc.GrantedVersion{{Stamp: stamp}}}
	}
	got := mergeRestored(rpc.GrantedResponse{
		Grants:     []rpc.GrantedPath{{Path: "/a"}, {Path: "/lost"}, {Path: "/revoked"}},
		Parameters: []rpc.GrantedParameter{at("/a/lost", 5), at("/a/stale", 1), at("/lost/x", 5), at("/revoked/x", 1)},
	}, &rpc.GrantedResponse{
		Grants:        []rpc.GrantedPath{{Path: "/a"}, {Path: "/new"}},
		Parameters:    []rpc.GrantedParameter{at("/a/lost", 1), at("/a/new", 9), at("/a/stale", 2), at("/new/x", 1)},
		ChangedGrants: []fleet.Digest{fleet.Sum([]byte("/revoked"))},
	})
	want := &rpc.GrantedResponse{
		Grants:     []rpc.GrantedPath{{Path: "/a"}, {Path: "/lost"}, {Path: "/new"}},
		Parameters: []rpc.GrantedParameter{at("/a/lost", 5), at("/a/new", 9), at("/a/stale", 2), at("/lost/x", 5), at("/new/x", 1)},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
