package gateway

import (
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/gateway/shapes"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/access"
	"fleet/node/spec/window"
	"fleet/node/trust/ops"
)

func TestUpdateDoesNotWidenAnotherOwnersWindow(t *testing.T) {
	testcheck.Long(t)
	f, ctx := startFleet(t), t.Context()
	admin, err := connectWith(f.Credential())(ctx)
	testcheck.NoError(t, err)
	defer admin.Close()

	for _, team := range []string{"web", "db"} {
		_, err := access.PutRole(ctx, admin, team, &fleet.AccessRole{Rules: []fleet.AccessRule{
			{Operations: []string{"DefineWindow"}},
			{Operations: []string{"SendCommand"}, Labels: map[string]string{"team": team}},
		}})
		testcheck.NoError(t, err)
	}

	post := map[string]postFunc{"admin": startGateway(t, connectWith(f.Credential()))}
	for _, req := range []fleet.PutOperatorRequest{
		{Name: "web", Roles: []string{"web"}},
		{Name: "db", Roles: []string{"db"}},
		{Name: "web-lead", Roles: []string{"viewer", "web"}},
		{Name: "db-lead", Roles: []string{"db", "viewer"}},
		{Name: "former", Roles: []string{"web"}},
		{Name: "planner", May: []string{"DefineWindow"}},
	} {
		credential := f.Credential()
		credential.Operator = fleet.OperatorName(req.Name)
		credential.Key, err = identity.GenerateKey()
		testcheck.NoError(t, err)

		public := credential.Key.Public()
		req.PublicKey = public[:]
		testcheck.NoError(t, ops.PutOperator.Call(ctx, admin, req, nil))
		post[req.Name] = startGateway(t, connectWith(credential))
	}

	for _, tt := range []struct {
		owner, editor string
		allowed       bool
	}{
		{"web", "web", true},
		{"web", "web-lead", true},
		{"admin", "web-lead", true},
		{"web", "db", false},
		{"web", "db-lead", false},
		{"web", "admin", false},
		{"former", "admin", false},
		{"planner", "admin", false},
	} {
		name := tt.owner + "-to-" + tt.editor
		testcheck.NoError(t, post[tt.owner]("CreateMaintenanceWindow", windowRequest(name), nil))
		if tt.owner == "former" {
			testcheck.NoError(t, access.Remove(ctx, admin, []fleet.OperatorName{"former"}, func(string) {}, func(fleet.OperatorName) {}))
		}

		err := post[tt.editor]("UpdateMaintenanceWindow", shapes.Encode(map[string]any{"WindowId": window.ID(name), "Duration": 3}), nil)
		refused := err != nil && strings.Contains(err.Error(), "to take it over")
		if (tt.allowed && err != nil) || (!tt.allowed && !refused) {
			t.Errorf("%s: got %v, want allowed: %t", name, err, tt.allowed)
		}
	}
}
