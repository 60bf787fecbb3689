package api

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/quota"
	"fleet/node/lib/testcheck"
	"fleet/node/transport"
	"fleet/node/trust/ops"
)

// An operator over the rate limit gets a 429 with Retry-After. The client waits and retries
// within its timeout.
func TestOperatorsAreLimited(t *testing.T) {
	f := newFixture(t, func(cfg *Config) { cfg.OperatorRate = quota.Rate{PerSecond: 2, Burst: 3} })
	c := f.client(func(_ *identity.Credential, o *client.Options) { o.Timeout = 30 * time.Second })
	began := time.Now()
	for range 5 {
		testcheck.NoError(t, c.Call(t.Context(), "GetCallerIdentity", nil, nil))
	}
	if took := time.Since(began); took < 500*time.Millisecond {
		t.Errorf("five calls at 2/s with a burst of 3 took %s", took)
	}
	// A call whose deadline is too short to wait fails immediately.
	for i := 0; ; i++ {
		ctx, cancel := context.WithTimeout(t.Context(), 900*time.Millisecond)
		err := c.Call(ctx, "GetCallerIdentity", nil, nil)
		cancel()
		if err == nil && i < 20 {
			continue
		}
		if fleet.KindOf(err) != fleet.Throttled || fleet.RetryAfterOf(err) != time.Second || fleet.HintOf(err) == "" {
			t.Errorf("refused with %v, again after %s", err, fleet.RetryAfterOf(err))
		}
		break
	}
}

func TestRetryAfterHeader(t *testing.T) {
	for _, c := range []struct {
		err  error
		want string
	}{
		{fleet.Errorf(fleet.Throttled, "x").RetryIn(1), "1"},
		{fleet.Errorf(fleet.Throttled, "x").RetryIn(1001 * time.Millisecond), "2"},
		{fleet.Errorf(fleet.Throttled, "spent"), ""},
		{errors.New("x"), ""},
	} {
		w := httptest.NewRecorder()
		respond.Error(w, c.err)
		if got := w.Header().Get("Retry-After"); got != c.want {
			t.Errorf("%v: Retry-After %q, want %q", c.err, got, c.want)
		}
		if throttled := fleet.KindOf(c.err) == fleet.Throttled; throttled != (w.Code == http.StatusTooManyRequests) {
			t.Errorf("%v: status %d", c.err, w.Code)
		}
	}
}

// One operator can hold at most half of the connections, leaving room for others.
func TestConnectionsOfOneOperator(t *testing.T) {
	f := newFixture(t, func(cfg *Config) { cfg.MaxConns = 8 })
	open, refused := 0, 0
	for range 6 {
		c, err := f.open(func(_ *identity.Credential, o *client.Options) { o.Timeout = 5 * time.Second })
		switch {
		case err == nil:
			defer c.Close()
			open++
		case fleet.KindOf(err) == fleet.Throttled:
			refused++
		default:
			t.Errorf("refused with %v", err)
		}
	}
	if open != 4 || refused != 2 {
		t.Errorf("%d connections were let in and %d refused, want 4 and 2", open, refused)
	}
}

// Unauthenticated clients from one address can hold at most half of the connections, so an
// operator at another address can still connect.
func TestUnauthenticatedConnectionsAreLimited(t *testing.T) {
	f := newFixture(t, func(cfg *Config) { cfg.MaxConns = 8 })
	from := func(ctx context.Context, network, addr string) (net.Conn, error) {
		return (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}).DialContext(ctx, network, addr)
	}
	if c, err := from(t.Context(), "tcp", f.addr); err != nil {
		t.Skipf("this machine has one loopback address only: %v", err)
	} else {
		_ = c.Close() // only opened to check that the address exists
	}
	for range 16 {
		conn, err := transport.DialAPI(t.Context(), from, f.addr, f.cred.Fleet, "", f.clock)
		if err != nil {
			continue // closed at once
		}
		defer conn.Close()
	}
	c, err := f.open(func(_ *identity.Credential, o *client.Options) { o.Timeout = preambleTimeout / 2 })
	if err != nil {
		t.Fatalf("the operator cannot connect: %v", err)
	}
	c.Close()
}

func TestEveryOperationHasAQuota(t *testing.T) {
	for _, op := range ops.All {
		if q := op.Quota; q.Name == "" || q.PerCaller < 1 || q.Total < q.PerCaller {
			t.Errorf("%s has the quota %+v", op.Name, q)
		}
	}
}

func TestDenialsCountAgainstTheRate(t *testing.T) {
	w := newTeams(t, func(cfg *Config) { cfg.OperatorRate = quota.Rate{PerSecond: 1e-6, Burst: 2} })
	for range 3 {
		if status, body := w.web.post(ops.CreateBackup.Name, "{}", nil); status != http.StatusForbidden {
			t.Errorf("a forbidden request: %d %s", status, body)
		}
	}
	if status, _ := w.web.post(ops.GetCallerIdentity.Name, "{}", nil); status != http.StatusTooManyRequests {
		t.Errorf("a request after the denials has the status %d", status)
	}
}

func TestRateErrorNamesTheExceededLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rate := quota.Rate{PerSecond: 4, Burst: 1}
		s := &Server{
			cfg:    Config{OperatorRate: rate},
			quota:  quota.New[fleet.KeyID](rate, maxOperators),
			leases: quota.New[fleet.KeyID](leaseRate(rate), maxOperators),
		}
		parent := apicall.Caller{Operator: "ana"}
		lease := apicall.Caller{Operator: "ci", Parent: "ana"}

		// The first request uses up the parent's quota, and the second that of the leases.
		testcheck.NoError(t, s.checkRate(parent))
		testcheck.Error(t, s.checkRate(lease), fleet.Throttled, "limit of 4 requests")
		testcheck.Error(t, s.checkRate(lease), fleet.Throttled, "limit of 3 requests")
	})
}
