package console

import (
	"context"
	"net/http"
	"testing"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/definition"
)

func TestOnlyReadsOmitNewerObjects(t *testing.T) {
	list := func(ctx context.Context, _ *caller, _ none) (none, error) {
		return none{}, operator.Omit(ctx, &definition.Unreadable{Noun: "role", Name: "web"})
	}

	header := http.Header{}
	_, err := new(user).serveWithOmissions(t.Context(), read("list", list), []byte("{}"), header)
	if got, want := header.Get(omittedHeader), "role%20web"; err != nil || got != want {
		t.Errorf("a read: got %q, %v, want %q", got, err, want)
	}

	_, err = new(user).serveWithOmissions(t.Context(), action("change", list), []byte("{}"), http.Header{})
	if !fleet.NewerObject.In(err) {
		t.Errorf("an action: got %v, want the cause NewerObject", err)
	}
}
