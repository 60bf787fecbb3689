package executions

import (
	"context"
	"errors"
	"testing"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

func TestNameThatLooksLikeAnID(t *testing.T) {
	missing := fleet.Errorf(fleet.NotFound, "missing")
	k := Kind[string]{
		Find: func(context.Context, *client.Client, string) (*fleet.ExecutionView, error) { return nil, missing },
		State: func(_ context.Context, _ *client.Client, name string) (*string, error) {
			return &name, map[string]error{"12345678": missing}[name]
		},
	}
	for text, want := range map[string]error{"nightly": nil, "20261231": nil, "12345678": missing} {
		if run, err := k.FindRun(t.Context(), nil, text); run != nil || !errors.Is(err, want) {
			t.Errorf("%s: got %v, %v; want the error %v", text, run, err, want)
		}
	}
}
