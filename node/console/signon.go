package console

// The routes that need no session: the list of providers, and the two steps of an OIDC login.
//
//  1. startAttempt returns the URL of the identity provider's login page, and a handle. The browser
//     keeps the handle, and goes to that URL.
//  2. The provider redirects the browser to CallbackPath. The page passes the redirect's query and the
//     handle to finishAttempt, which has the voters issue a temporary credential (a lease), and
//     starts a session with it.
//
// The console stores nothing between the steps. It derives the login's secret from the handle each time.

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/inbound"
	"fleet/node/lib/quota"
	"fleet/node/operator"
	"fleet/node/operator/logins"
)

// CallbackPath follows the console's URL in the redirect URL of OIDC providers.
const CallbackPath = "/sso/callback"

const (
	attemptLifetime     = 15 * time.Minute // time allowed at the provider's login page
	anonymousTimeout    = 50 * time.Second
	maxAnonymousRequest = 16 << 10
	maxSources          = 10_000
)

// Rate limits per source address. Users behind the same proxy share one limit, unless it is trusted.
var (
	readRate  = quota.Rate{PerSecond: 10, Burst: 100} // requests that the console answers from memory
	startRate = quota.Rate{PerSecond: 2, Burst: 60}   // requests that reach a voter
)

func (s *Server) handleSignOn(mux *http.ServeMux) {
	mux.HandleFunc("POST /api/sso.providers", anonymousHandler(s.shared.reads, writeProblem, s.listProviders))
	mux.HandleFunc("POST /api/sso.start", anonymousHandler(s.shared.starts, writeProblem, s.startAttempt))
	mux.HandleFunc("POST /api/sso.finish", anonymousHandler(s.shared.starts, writeProblem, s.finishAttempt))
	mux.HandleFunc("POST /api/sso.password", anonymousHandler(s.shared.starts, writeProblem, s.passwordOfPage))
	mux.HandleFunc("POST /api/sso.renew", s.withSession(s.serveRenewal))
	mux.HandleFunc("POST "+logins.PasswordPath, anonymousHandler(s.shared.starts, writeRefusal, s.passwordOfCLI))
}

func writeProblem(w http.ResponseWriter, err error) {
	writeError(w, http.StatusUnprocessableEntity, err)
}

// anonymousHandler returns a handler for unauthenticated requests, with a per-source rate limit, a
// size limit and a timeout.
func anonymousHandler[Req, Resp any](limit *quota.Limiter[netip.Prefix], refuse func(http.ResponseWriter, error),
	f func(context.Context, netip.Addr, Req) (Resp, error)) http.HandlerFunc {
	serve := func(w http.ResponseWriter, r *http.Request) (resp Resp, _ error) {
		source := inbound.Source(r)
		if limit.Take(inbound.Network(source), time.Now()) > 0 {
			return resp, fleet.Errorf(fleet.Throttled, "too many requests from %s", source).WithHint("try again in a few seconds")
		}

		body, err := readBody(w, r, maxAnonymousRequest)
		if err != nil {
			return resp, err
		}
		req, err := decode[Req](body)
		if err != nil {
			return resp, operator.Usagef("invalid request") // the details can quote a password
		}

		ctx, cancel := context.WithTimeout(r.Context(), anonymousTimeout)
		defer cancel()
		return f(ctx, source, req)
	}

	return func(w http.ResponseWriter, r *http.Request) {
		if resp, err := serve(w, r); err != nil {
			refuse(w, err)
		} else {
			writeJSON(w, http.StatusOK, resp)
		}
	}
}

// hideOutage keeps the voters' addresses from anonymous clients, and logs them instead.
func (s *Server) hideOutage(err error) error {
	if !lacksQuorum(err) {
		return err
	}
	s.shared.outages.Print(s.cfg.ErrorLog, "cannot reach the fleet: "+err.Error())
	return fleet.Errorf(fleet.NoQuorum, "the console cannot reach the fleet's voters").
		WithHint("try again later; the console's log has the details")
}

// findOffer returns the named identity provider. It must use OIDC if oidc is set, and passwords otherwise.
func (s *Server) findOffer(ctx context.Context, name string, oidc bool) (*fleet.ProviderOffer, error) {
	offers, err := s.shared.Fleet.Providers(ctx)
	if err != nil {
		return nil, s.hideOutage(err)
	}

	offer, err := logins.Choose(offers, name)
	if err == nil && offer.IsOIDC() != oidc {
		return nil, operator.Usagef("identity provider %s does not support this kind of login", offer.Name)
	}
	return offer, err
}

// A loginChoice is a provider as the login view shows it.
type loginChoice struct {
	Name, Description string
	Password          bool
	Elsewhere         string `json:",omitempty"` // the console that takes the password, if this one cannot
}

func (s *Server) listProviders(ctx context.Context, _ netip.Addr, _ none) ([]loginChoice, error) {
	offers, err := s.shared.Fleet.Providers(ctx)
	list := []loginChoice{} // stays empty after an error, which is returned below
	for _, o := range offers {
		choice := loginChoice{Name: o.Name, Description: o.Description, Password: !o.IsOIDC()}
		if s.shared.Credential == nil {
			choice.Elsewhere = o.ConsoleURL
		}
		list = append(list, choice)
	}
	return list, s.hideOutage(err)
}

// attemptFromHandle reconstructs an OIDC login from its handle, "EXPIRY RANDOM PROVIDER". The login's
// secret is an HMAC of the handle, so a tampered handle yields a different OAuth state, which
// Finish rejects.
func (s *Server) attemptFromHandle(ctx context.Context, handle string) (*logins.Attempt, error) {
	expiry, rest, _ := strings.Cut(handle, " ")
	_, provider, _ := strings.Cut(rest, " ")
	if until, err := strconv.ParseInt(expiry, 10, 64); err != nil || time.Now().Unix() > until {
		return nil, fleet.Errorf(fleet.Expired, "this login took too long, or was started in another tab").WithHint("log in again")
	}

	const oidc = true
	offer, err := s.findOffer(ctx, provider, oidc)
	if err != nil {
		return nil, err
	}

	mac := hmac.New(sha256.New, s.shared.attemptKey[:])
	mac.Write([]byte(handle))
	return &logins.Attempt{
		Provider:    offer.Name,
		Issuer:      offer.Issuer,
		RedirectURL: s.shared.URL + CallbackPath,
		Secret:      [32]byte(mac.Sum(nil)),
	}, nil
}

type attemptRequest struct {
	Provider       string
	Reauthenticate bool
}

type startedAttempt struct {
	URL, Handle string

	// Console identifies this console among those behind a load balancer. Only this one can derive the
	// login's secret, so the page sends Console in place of a token, which the others reject.
	Console string
}

func (s *Server) startAttempt(ctx context.Context, _ netip.Addr, req attemptRequest) (started startedAttempt, _ error) {
	started.Handle = fmt.Sprintf("%d %s %s", time.Now().Add(attemptLifetime).Unix(), rand.Text(), req.Provider)
	started.Console = s.logins.prefix

	attempt, err := s.attemptFromHandle(ctx, started.Handle)
	if err != nil {
		return started, s.hideOutage(err)
	}
	attempt.Reauthenticate = req.Reauthenticate
	started.URL, err = attempt.URL(ctx, s.shared.Fleet.Guest())
	return started, s.hideOutage(err)
}

type sessionToken struct{ Token string }

func (s *Server) finishAttempt(ctx context.Context, source netip.Addr, req struct{ Handle, Query string }) (sessionToken, error) {
	attempt, err := s.attemptFromHandle(ctx, req.Handle)
	if err != nil {
		return sessionToken{}, err
	}

	query, _ := url.ParseQuery(strings.TrimPrefix(req.Query, "?")) // Finish reports what is missing

	const onlyTest = false
	result, err := attempt.Finish(ctx, s.shared.Fleet.Guest(), query, onlyTest)
	if err != nil {
		s.shared.logf("login failed: source %s, provider %s: %s", source, attempt.Provider, err)
		return sessionToken{}, s.hideOutage(err)
	}

	s.logLogin(source, attempt.Provider, &result.Person, &result.PlanLoginResult)
	token, err := s.startSession(ctx, &result.PlanLoginResult, attempt.Key())
	return sessionToken{Token: token}, err
}

func (s *Server) logLogin(source netip.Addr, provider string, who *fleet.Person, lease *fleet.PlanLoginResult) {
	until := time.Unix(lease.Until, 0).UTC().Format(time.RFC3339)
	s.shared.logf("logged in: source %s, provider %s, user %q, as %s with roles %s until %s",
		source, provider, who.User, lease.Name, strings.Join(lease.Roles, ","), until)
}
