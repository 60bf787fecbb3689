package logins

// A directory's password goes to a shared console, never to a voter.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/operator/directory"
	"fleet/node/operator/params"
	"fleet/node/spec/notification"
	"fleet/node/spec/sso"
	"fleet/node/system/outbound"
	"fleet/node/trust/ops"
)

// PasswordPath is where a shared console takes a PasswordRequest as JSON. It answers with a
// fleet.PlanLoginResult, or with another status than 200 and a Refusal.
const PasswordPath = "/sso/v1/password"

const (
	passwordTimeout = time.Minute
	probeTimeout    = 10 * time.Second
)

// PasswordRequest asks for a lease for a key.
type PasswordRequest struct {
	Fleet     fleet.ID
	Provider  string
	User      string
	Password  string
	PublicKey []byte
	Seconds   int64 `json:",omitempty"` // absent: the provider's lifetime
}

// Refusal is a fleet.Error as a console sends it.
type Refusal struct {
	Kind    fleet.Kind
	Message string
	Hint    string `json:",omitempty"`
}

// ProbeConsole returns the status of a console's start page, by the route that passwords take.
func ProbeConsole(ctx context.Context, url, ca string) (status int, _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, probeTimeout, fmt.Errorf("no answer within %s", probeTimeout))
	defer cancel()

	web, err := outbound.Route{CA: ca}.HTTPClient()
	if err != nil {
		return 0, err
	}
	defer web.CloseIdleConnections()

	get, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, err
	}
	res, err := web.Do(get)
	if err != nil {
		return 0, cmp.Or(errors.Unwrap(err), err)
	}
	return res.StatusCode, res.Body.Close()
}

// Unreachable explains a failure to connect to the console of a provider.
func Unreachable(offer *fleet.ProviderOffer, err error) error {
	return fleet.Errorf(fleet.Unavailable, "cannot reach the console at %s, which checks passwords: %v", offer.ConsoleURL, err).
		WithHint("an administrator can check it with: fleet sso test %s", offer.Name)
}

// SendPassword logs in through the console of a provider.
func SendPassword(ctx context.Context, offer *fleet.ProviderOffer, req *PasswordRequest) (*fleet.PlanLoginResult, error) {
	ctx, cancel := context.WithTimeout(ctx, passwordTimeout)
	defer cancel()

	web, err := outbound.Route{CA: offer.ConsoleCA}.HTTPClient()
	if err != nil {
		return nil, err
	}
	defer web.CloseIdleConnections()

	body, err := json.Marshal(req) //nolint:gosec // the console needs the password
	if err != nil {
		return nil, err
	}
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, offer.ConsoleURL+PasswordPath, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	post.Header.Set("Content-Type", "application/json")

	res, err := web.Do(post)
	if err == nil {
		defer res.Body.Close() //nolint:errcheck // nothing is written
		body, err = io.ReadAll(res.Body)
	}
	if err != nil {
		return nil, Unreachable(offer, cmp.Or(errors.Unwrap(err), err))
	}

	if res.StatusCode == http.StatusOK {
		result := new(fleet.PlanLoginResult)
		if err := json.Unmarshal(body, result); err == nil && result.Name != "" {
			return result, nil
		}
	}

	var refused Refusal
	if err := json.Unmarshal(body, &refused); err == nil && refused.Message != "" {
		return nil, fleet.Errorf(refused.Kind, "%s", refused.Message).WithHint("%s", refused.Hint)
	}
	return nil, fleet.Errorf(fleet.Unavailable, "%s is not a shared fleet console: it answered with status %d",
		offer.ConsoleURL, res.StatusCode)
}

// OpenDirectory reads an LDAP provider and its bind password. k voters confirm the provider,
// because it decides where passwords go.
func OpenDirectory(ctx context.Context, api *client.Client, name string) (d directory.Directory, _ error) {
	offers, err := api.Guest().Providers(ctx, "")
	if err != nil {
		return d, err
	}
	offer, err := Choose(offers, name)
	if err != nil {
		return d, err
	}
	if offer.IsOIDC() {
		return d, fleet.Errorf(fleet.Invalid, "identity provider %s takes no password", offer.Name)
	}

	stored, err := definitions.Find(ctx, api, fleet.ProviderType, offer.Name)
	if err != nil {
		return d, err
	}
	if fleet.Sum(stored.Bytes()).String() != offer.SHA256 {
		return d, fleet.Errorf(fleet.Conflict, "the voters disagree about identity provider %s", offer.Name).
			WithHint("it may have just changed: try again")
	}
	d.Provider, err = sso.Parse(stored.Bytes())
	if err != nil {
		return d, err
	}
	if d.Provider.LDAP.BindPassword == "" {
		return d, nil
	}

	secret, err := params.Get(ctx, api, "", []string{notification.SecretName(d.Provider.LDAP.BindPassword)}, true)
	if err != nil {
		return d, err
	}
	d.BindPassword = string(secret[0].Bytes())
	return d, nil
}

// Plan returns the lease that a person of a directory would get.
func Plan(ctx context.Context, api *client.Client, login fleet.Login, seconds int64) (*fleet.PlanLoginResult, error) {
	plan := new(fleet.PlanLoginResult)
	return plan, ops.PlanLogin.Call(ctx, api, fleet.PlanLoginRequest{Login: login, Seconds: seconds}, plan)
}

// Issue gives a lease to a person whom d has authenticated. api has the console's credential.
// The log checks the name, the roles and the lifetime, so one voter cannot choose them.
func Issue(ctx context.Context, api *client.Client, d directory.Directory, person *fleet.Person,
	req *PasswordRequest) (*fleet.PlanLoginResult, error) {
	login := sso.LoginOf(req.Provider, d.Provider, person)
	plan, err := Plan(ctx, api, login, req.Seconds)
	if err != nil {
		return nil, err
	}

	_, err = access.CreateLease(ctx, api, fleet.CreateLeaseRequest{
		Name:      string(plan.Name),
		PublicKey: req.PublicKey,
		Roles:     plan.Roles,
		Until:     plan.Until,
		Login:     &login,
	})
	return plan, err
}

// ReportRefusal adds a login that a directory has rejected to the audit trail. api has the console's credential.
func ReportRefusal(ctx context.Context, api *client.Client, req *PasswordRequest, why error) error {
	report := fleet.ReportRefusedLoginRequest{Provider: req.Provider}

	// A name that the directory does not have may be a password, typed into the wrong field.
	if directory.UserExists(why) {
		report.User = req.User
		report.Reason = why.Error()
	}

	return ops.ReportRefusedLogin.Call(ctx, api, report, nil)
}
