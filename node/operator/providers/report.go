package providers

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/directory"
	"fleet/node/operator/logins"
	"fleet/node/spec/sso"
)

// Report is the result of testing a provider.
type Report struct {
	Provider  string                  `json:"Provider"`
	LoginPage string                  `json:"LoginPage,omitempty"` // from the voters' OIDC discovery
	Scopes    []string                `json:"Scopes,omitempty"`
	Servers   []directory.ServerCheck `json:"Servers,omitempty"`
	Console   *directory.ServerCheck  `json:"Console,omitempty"`

	Person *fleet.Person          `json:"Person,omitempty"`
	Lease  *fleet.PlanLoginResult `json:"Lease,omitempty"` // the lease that the user would get

	Problems []string `json:"Problems,omitempty"` // why the login would fail
	Warnings []string `json:"Warnings,omitempty"`
}

// fail records err as a login problem. Errors unrelated to the provider are returned instead.
func (r *Report) fail(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil || fleet.KindOf(err) == fleet.NoQuorum {
		return err
	}

	text := err.Error()
	if hint := fleet.HintOf(err); hint != "" {
		text += "; " + hint
	}
	r.Problems = append(r.Problems, text)
	return nil
}

// TestOIDC has the voters read a provider's discovery document. If login is not nil, it also
// performs a test login, which issues no lease.
func TestOIDC(ctx context.Context, api *client.Client, name string, login *BrowserLogin) (*Report, error) {
	r := &Report{Provider: name}
	guest := api.Guest()
	offers, err := guest.Providers(ctx, name)
	if err != nil {
		return r, r.fail(ctx, err)
	}
	offer, err := logins.Choose(offers, name)
	if err != nil {
		return nil, err
	}

	r.LoginPage = offer.AuthURL
	r.Scopes = offer.Scopes
	if login == nil {
		return r, nil
	}

	login.Guest = guest
	login.Offer = offer
	login.Test = true
	result, _, err := login.Run(ctx)
	if err != nil {
		return r, r.fail(ctx, err)
	}

	r.Person = &result.Person
	r.Warnings = result.Warnings
	if result.Denied != "" {
		r.Problems = []string{result.Denied}
	} else {
		r.Lease = &result.PlanLoginResult
	}
	return r, nil
}

// TestLDAP checks a provider's servers and console from this machine. Unless user is empty, it
// also finds the lease that they would get. A nil password is not checked.
func TestLDAP(ctx context.Context, api *client.Client, name, user string, password *string) (*Report, error) {
	d, err := logins.OpenDirectory(ctx, api, name)
	if err != nil {
		return nil, err
	}

	r := &Report{Provider: name, Console: &directory.ServerCheck{Server: d.Provider.LDAP.ConsoleURL}}
	status, err := logins.ProbeConsole(ctx, d.Provider.LDAP.ConsoleURL, d.Provider.LDAP.ConsoleCA)
	if status >= http.StatusBadRequest {
		err = fmt.Errorf("it answered with status %d", status)
	}
	if err != nil {
		r.Console.Problem = err.Error()
		r.Problems = append(r.Problems, "the console that checks passwords cannot be used: "+r.Console.Problem)
	}

	d.ShowDNs = true
	r.Servers, r.Warnings = d.Check(ctx)
	if !slices.ContainsFunc(r.Servers, func(s directory.ServerCheck) bool { return s.Problem == "" }) {
		r.Problems = append(r.Problems, "no directory server can be used")
		return r, ctx.Err()
	}

	switch {
	case user == "":
		return r, ctx.Err()
	case password == nil:
		r.Person, err = d.Find(ctx, user)
	default:
		r.Person, err = d.Authenticate(ctx, user, *password)
	}
	if err != nil {
		return r, r.fail(ctx, err)
	}

	plan, err := logins.Plan(ctx, api, sso.LoginOf(name, d.Provider, r.Person), 0)
	if err == nil {
		r.Lease = plan
	} else if fleet.KindOf(err) == fleet.Denied && len(r.Person.Matched) == 0 {
		// Replace the voters' hint, which addresses the user, with one for the administrator.
		err = fleet.Errorf(fleet.Denied, "%s", err).WithHint("map one of their groups: fleet sso put NAME --group GROUP=ROLE --merge")
	}
	return r, r.fail(ctx, err)
}
