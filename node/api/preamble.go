package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"runtime/debug"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/control"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/spec/sso"
	"fleet/node/trust/authz"
	"fleet/raftfsm/state"
)

// authenticate runs the preamble: it reads the operator's proof, verifies it against the
// stored operator, admits the connection and replies. On error, the caller must close the
// connection.
func (s *Server) authenticate(ctx context.Context, conn *authConn) (err error) {
	defer func() {
		if p := recover(); p != nil {
			s.cfg.Logger.Error("panic while authenticating an operator", "panic", p, "stack", string(debug.Stack()))
			err = errors.New("panic")
		}
	}()
	// Deadlines use real time, not the configurable cfg.Now.
	if err := conn.SetDeadline(time.Now().Add(preambleTimeout)); err != nil {
		return fmt.Errorf("set deadline: %w", err)
	}
	b, err := wire.ReadFrame(conn, client.MaxPreamble)
	if err != nil {
		return fmt.Errorf("preamble: %w", err)
	}
	if string(b) == client.GuestPreamble && s.cfg.SignOn != nil {
		return s.serveGuest(ctx, conn)
	}
	ctx, cancel := context.WithTimeout(ctx, preambleTimeout)
	defer cancel()
	who, store, err := s.check(ctx, conn.Conn, b)
	if err == nil {
		err = s.admit(conn, who)
	}
	w := client.Welcome{OK: err == nil, Time: s.cfg.FleetTime().UnixNano()}
	if err == nil {
		w.Quorum, w.AskFrom, w.Limited = s.voterAddresses(store), s.cfg.AskFrom, who.limited
		if t := store.Trust(); t != nil {
			w.TrustEpoch, w.TrustVersion = t.Epoch, t.Version
		}
	} else {
		e := public(err)
		w.Kind, w.Message, w.Hint = e.Kind, e.Message, fleet.HintOf(e)
	}
	answer, encodeErr := wire.Marshal(w)
	if encodeErr != nil {
		return encodeErr
	}
	if writeErr := wire.WriteFrame(conn, answer); err == nil && writeErr != nil {
		return fmt.Errorf("preamble: %w", writeErr)
	}
	if err != nil {
		return err
	}
	return conn.SetDeadline(time.Time{})
}

func (s *Server) check(ctx context.Context, conn net.Conn, proof []byte) (_ caller, _ *state.Store, err error) {
	t, ok := conn.(tlsConn)
	if !ok {
		return caller{}, nil, fmt.Errorf("connection of type %T is not TLS", conn)
	}
	binding, err := client.Binding(t.ConnectionState())
	if err != nil {
		return caller{}, nil, err
	}
	p, err := identity.ParseProof(proof)
	if err != nil {
		return caller{}, nil, err
	}
	defer func() { s.noteRejection(ctx, conn.RemoteAddr().String(), p, binding, err) }()
	store, operator, err := s.operator(ctx, p.Operator, p.Key)
	if err != nil {
		return caller{}, nil, err
	}
	now := s.cfg.Now()
	err = control.VerifyProof(p, store.Fleet().ID, operator, identity.OperationConnect, binding, now)
	if fleet.KindOf(err) == fleet.Expired {
		return caller{}, nil, clockError(p.NotAfter, now)
	}
	if err != nil {
		return caller{}, nil, err
	}
	who := caller{operator: p.Operator, key: p.Key, limited: operator.Limited(), parent: operator.Parent, quotaKey: p.Key}
	if l := store.Lease(p.Key); l != nil && who.parent != "" {
		who.quotaKey = l.ParentKey
		if login := cmp.Or(store.Lease(l.ParentKey), l).Login; login != nil {
			who.quotaKey, who.person = sso.ID(login), true
		}
	}
	return who, store, nil
}

// addressOf returns a host's address. The registry lags when this voter has moved or was restored
// elsewhere, and a credential or join token would keep the old address.
func (s *Server) addressOf(n *fleet.Node) string {
	if n.ID == s.cfg.Self && s.cfg.Address != nil {
		return s.cfg.Address()
	}
	return n.Address
}

// voterAddresses returns the voters' addresses.
func (s *Server) voterAddresses(store *state.Store) []string {
	trust := store.Trust()
	if trust == nil {
		return nil
	}
	var all []string
	for _, v := range trust.Voters {
		if n := store.Node(v.Node); n != nil {
			all = append(all, s.addressOf(n))
		}
	}
	return all
}

// clockError reports the client's clock skew, which can be derived from notAfter because a
// client signs its proof just before sending it.
func clockError(notAfter int64, now time.Time) error {
	offset := time.Unix(0, notAfter).Add(-client.ProofValid).Sub(now).Round(time.Second)
	direction := "ahead of"
	if offset < 0 {
		offset, direction = -offset, "behind"
	}
	return fleet.Errorf(fleet.Expired, "this machine's clock is %s %s fleet time (%s): set the clock, then retry",
		offset, direction, now.UTC().Format("2006-01-02 15:04:05 UTC")).
		WithHint("run timedatectl set-ntp true on this machine; if its clock is correct, the voter's is wrong: fleet doctor ADDRESS compares them")
}

// operator looks up the operator or lease that has the key, first in the local state and then,
// since that may be stale, with a consistent read.
func (s *Server) operator(ctx context.Context, name fleet.OperatorName, key fleet.KeyID) (*state.Store, *fleet.Operator, error) {
	for stale := true; ; stale = false {
		store, err := s.cfg.Control.Read(ctx, stale)
		if err != nil {
			return nil, nil, err
		}
		o, err := store.Principal(name, key)
		if err == nil && o.Over(s.cfg.Now().UnixNano()) && approvedLease(store, key) != nil {
			err = fleet.Errorf(fleet.Unauthenticated, "%s", o.Expiry())
		}
		switch {
		case err == nil:
			return store, o, nil
		case stale:
		case approvedLease(store, key) != nil:
			return nil, nil, askAgain(approvedLease(store, key).Roles[0], err.Error())
		case store.Lease(key) != nil && store.Lease(key).Login != nil:
			return nil, nil, fleet.Errorf(fleet.Unauthenticated, "%v", err).WithHint(sso.LoginHint)
		case store.Lease(key) != nil:
			return nil, nil, err
		default:
			if err := requestedKey(store, name, key); err != nil {
				return nil, nil, err
			}
			if store.EndsInProvider(string(name)) && store.Operator(name) == nil {
				return nil, nil, fleet.Errorf(fleet.Unauthenticated, "the login of %q has ended", name).WithHint(sso.LoginHint)
			}
			return nil, nil, fleet.Errorf(fleet.Unauthenticated, "the key of operator %q is not known to the fleet", name).
				WithHint("the credential was revoked or has expired, or the fleet was re-created: use another with --credential FILE, or run fleet logout and then fleet login")
		}
	}
}

// principal returns the caller with their current permissions.
func (s *Server) principal(store *state.Store, c caller) (*fleet.Operator, error) {
	o, err := store.Principal(c.operator, c.key)
	switch {
	case err == nil && !o.Over(s.cfg.Now().UnixNano()):
		return o, nil
	case approvedLease(store, c.key) != nil && err == nil:
		return nil, askAgain(o.Roles[0], o.Expiry())
	case c.person && err == nil:
		return nil, fleet.Errorf(fleet.Unauthenticated, "%s", o.Expiry()).WithHint(sso.LoginHint)
	case c.person:
		return nil, fleet.Errorf(fleet.Unauthenticated, "%v", err).WithHint(sso.LoginHint)
	}
	return nil, fleet.Errorf(fleet.Unauthenticated, "the key of operator %q is no longer known to the fleet", c.operator)
}

// authorize rechecks the caller's permission for the operation, and sets c.scope. It reads the
// local state, so a revocation takes effect once this host has applied it.
func (c *call) authorize(ctx context.Context) (err error) {
	defer func() {
		if err != nil && c.w.began.Load() { // audit the failure here: a stream that has started does not return its error
			c.noteFailure(err)
		}
	}()
	store, err := c.cfg.Control.Read(ctx, true)
	if err != nil {
		return err
	}
	if c.scope, err = c.scopeIn(store); err != nil {
		return err
	}
	return authz.Allowed(*c.scope.by, c.op.Name)
}
