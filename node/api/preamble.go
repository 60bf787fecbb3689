package api

// The preamble authenticates an operator after the TLS handshake and before HTTP starts. The client
// sends one frame with a proof: its signature over a value that is unique to this TLS connection
// (the binding). The server replies with a client.Welcome, which accepts or rejects it.
//
// The signing key belongs to an operator or to a lease, which has temporary permissions and depends
// on a parent. Single sign-on issues a lease called a login. An approved request for a role also
// yields a lease, whose parent can be a login.

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime/debug"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/cluster/statewriter"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/spec/sso"
	"fleet/raftfsm/state"
)

// Values for the stale parameter of StateWriter.Read.
const (
	localRead  = true  // this host's copy of the state, which may be behind
	quorumRead = false // includes every acknowledged write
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
	who, store, rejection := s.identifyCaller(ctx, conn.Conn, b)
	if rejection == nil {
		rejection = s.admit(conn, who)
	}

	// A rejected client also gets a reply, with the reason.
	answer, err := wire.Marshal(s.welcome(who, store, rejection))
	if err != nil {
		return err
	}
	writeErr := wire.WriteFrame(conn, answer)
	if rejection != nil {
		return rejection
	}
	if writeErr != nil {
		return fmt.Errorf("preamble: %w", writeErr)
	}
	return conn.SetDeadline(time.Time{})
}

// welcome returns the reply to a preamble. It uses who and store only if rejection is nil.
func (s *Server) welcome(who apicall.Caller, store *state.Store, rejection error) client.Welcome {
	now := s.cfg.FleetTime().UnixNano()
	if rejection != nil {
		e := respond.Public(rejection)
		return client.Welcome{Time: now, Kind: e.Kind, Message: e.Message, Hint: fleet.HintOf(e)}
	}

	w := client.Welcome{
		OK:      true,
		Time:    now,
		Quorum:  s.voterAddresses(store),
		AskFrom: s.cfg.AskFrom,
		Limited: who.Limited,

		TimeReset: store.TimeResets().Epoch(),
		Level:     store.Features(),
	}
	if t := store.Trust(); t != nil {
		w.TrustEpoch, w.TrustVersion = t.Epoch, t.Version+1
		w.Overstates = true
	}
	if s.cfg.Binary != nil {
		w.Binary = &client.Binary{Platform: upgradeorder.ThisPlatform(), Digest: s.cfg.Binary()}
	}
	return w
}

// identifyCaller verifies that an operator signed the proof for this connection, and identifies the caller.
// It records a rejected proof in the audit trail.
func (s *Server) identifyCaller(ctx context.Context, conn net.Conn, proof []byte) (apicall.Caller, *state.Store, error) {
	t, ok := conn.(tlsConn)
	if !ok {
		return apicall.Caller{}, nil, fmt.Errorf("connection of type %T is not TLS", conn)
	}
	binding, err := client.Binding(t.ConnectionState())
	if err != nil {
		return apicall.Caller{}, nil, err
	}
	p, err := identity.ParseProof(proof)
	if err != nil {
		return apicall.Caller{}, nil, err
	}

	store, operator, err := s.verifyProof(ctx, p, binding)
	if err != nil {
		s.noteRejection(ctx, conn.RemoteAddr().String(), p, binding, err)
		return apicall.Caller{}, nil, err
	}
	return callerOf(store, operator, p), store, nil
}

// verifyProof returns the operator that signed a connection's binding, and the state that has them.
func (s *Server) verifyProof(ctx context.Context, p *identity.SignedProof, binding fleet.Digest) (*state.Store, *fleet.Operator, error) {
	store, operator, err := s.lookUpOperator(ctx, p.Operator, p.Key)
	if err != nil {
		return nil, nil, err
	}

	now := s.cfg.Now()
	err = statewriter.VerifyProof(p, store.Fleet().ID, operator, identity.OperationConnect, binding, now)
	if fleet.KindOf(err) == fleet.Expired {
		return nil, nil, clockError(p.NotAfter, now)
	}
	if err != nil {
		return nil, nil, err
	}

	// The client signs its connection by its own clock, but permissions end by fleet time.
	if err := statewriter.CheckUnexpired(operator, s.cfg.FleetTime()); err != nil {
		return nil, nil, err
	}
	return store, operator, nil
}

// callerOf identifies the signer of a verified proof, and chooses the quota that their requests use.
func callerOf(store *state.Store, operator *fleet.Operator, p *identity.SignedProof) apicall.Caller {
	who := apicall.Caller{Operator: p.Operator, Key: p.Key, Limited: operator.Limited(), Parent: operator.Parent, QuotaKey: p.Key}
	lease := store.Lease(p.Key)
	if lease == nil || who.Parent == "" {
		return who
	}

	// A lease counts against its parent's quota, and all logins of a person share one.
	// Otherwise a caller could multiply their quota by creating keys.
	who.QuotaKey = lease.ParentKey

	login := lease.Login
	if parent := store.Lease(lease.ParentKey); parent != nil {
		login = parent.Login
	}
	if login != nil {
		who.QuotaKey = sso.ID(login)
		who.Person = true
	}
	return who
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
	signedAt := time.Unix(0, notAfter).Add(-client.ProofValid)
	offset := signedAt.Sub(now).Round(time.Second)
	direction := "ahead of"
	if offset < 0 {
		offset = -offset
		direction = "behind"
	}
	return fleet.Errorf(fleet.Expired, "this machine's clock is %s %s fleet time (%s): set the clock, then retry",
		offset, direction, now.UTC().Format("2006-01-02 15:04:05 UTC")).
		WithHint("run timedatectl set-ntp true on this machine; if its clock is correct, the voter's is wrong: fleet doctor ADDRESS compares them")
}
