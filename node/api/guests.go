package api

// This file serves guests: clients that have no credential yet, because they are logging in through
// single sign-on. See client.Guest. A guest does not use HTTP. The voter sends a welcome and the signed
// list of voters, and then answers one call, which lists the identity providers or finishes a login.
// The holder of the root key is a guest too, and calls to add an operator.

import (
	"context"
	"encoding/json"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/cluster/statewriter"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/quota"
	"fleet/node/lib/wire"
	"fleet/node/transport"
	"fleet/raftfsm/entry"
)

// SignOn is implemented by ssologin.Service.
type SignOn interface {
	Providers(ctx context.Context, challenge []byte, discover string) ([]byte, []identity.KeySignature, error)
	Finish(ctx context.Context, req *fleet.FinishLoginRequest, source string) (*fleet.FinishLoginResult, error)
}

// Guests are unauthenticated, and can make voters connect to the identity provider. These
// limits keep most connections free for operators if the provider hangs.
const (
	maxGuests          = 32
	maxGuestsOfAddress = 16 // all users of a shared console have the same address
)

var guestRate = quota.Rate{PerSecond: 10, Burst: 50} // per source address

// serveGuest answers the one call of a connection that sent client.GuestPreamble.
func (s *Server) serveGuest(ctx context.Context, conn *authConn) error {
	const allowStale = true
	store, err := s.cfg.StateWriter.Read(ctx, allowStale)
	if err != nil {
		return err
	}
	trust := store.Trust()
	if trust == nil {
		return fleet.Errorf(fleet.Unavailable, "this voter has no state yet")
	}

	welcome := client.Welcome{OK: true, Time: s.cfg.FleetTime().UnixNano(), Quorum: s.voterAddresses(store)}
	if err := wire.WriteFrame(conn, wire.MustMarshal(welcome)); err != nil {
		return err
	}
	if err := wire.WriteFrame(conn, trust.Raw()); err != nil {
		return err
	}

	body, err := wire.ReadFrame(conn, client.MaxGuestCall)
	if err != nil {
		return err
	}
	reply := s.guestReply(ctx, conn, body)

	// The identity provider may have taken longer than the preamble's deadline.
	if err := conn.SetDeadline(time.Now().Add(preambleTimeout)); err != nil {
		return err
	}
	return wire.WriteFrame(conn, wire.MustMarshal(reply))
}

// guestReply returns the result of a call, or the public part of its error. Internal errors are
// logged, because their text is not sent to the client.
func (s *Server) guestReply(ctx context.Context, conn *authConn, body []byte) client.GuestReply {
	answer, signatures, err := s.answerGuest(ctx, conn, body)
	if err != nil {
		if fleet.KindOf(err) == fleet.Other && ctx.Err() == nil {
			s.cfg.Logger.Error("login failed", "addr", conn.RemoteAddr(), "err", err)
		}
		public := respond.Public(err)
		return client.GuestReply{Kind: public.Kind, Message: public.Message, Hint: public.Hint}
	}
	return client.GuestReply{Body: answer, Signatures: signatures}
}

// answerGuest runs a call within the limits for guests. Only the list of providers comes with signatures.
func (s *Server) answerGuest(ctx context.Context, conn *authConn, body []byte) ([]byte, []identity.KeySignature, error) {
	call, err := apicall.Decode[client.GuestCall](body)
	if err != nil {
		// The parse error could leak an authorization code.
		return nil, nil, fleet.Errorf(fleet.Invalid, client.UnparsableGuestCall)
	}

	source := transport.SourceOf(conn.RemoteAddr())
	retryAfter := s.guestRates.Take(source, time.Now())
	if retryAfter > 0 || !s.guests.Acquire(source) {
		return nil, nil, fleet.Errorf(fleet.Unavailable, "too many logins at once").WithHint("try again in a moment")
	}
	defer s.guests.Release(source)

	ctx, cancel := context.WithTimeout(ctx, client.GuestTimeout)
	defer cancel()
	if call.Appoint != nil {
		answer, err := s.appointGuest(ctx, conn, call.Appoint)
		return answer, nil, err
	}
	if call.Finish == nil {
		return s.cfg.SignOn.Providers(ctx, call.Challenge, call.Discover)
	}
	result, err := s.cfg.SignOn.Finish(clientaddr.With(ctx, call.ClientAddress), call.Finish, conn.RemoteAddr().String())
	if err != nil {
		return nil, nil, err
	}
	answer, err := json.Marshal(result)
	return answer, nil, err
}

// appointGuest passes on a request that the root key has signed. The signature alone authorizes it, and
// the leader verifies that before it writes to the log.
func (s *Server) appointGuest(ctx context.Context, conn *authConn, req *fleet.AppointOperatorRequest) ([]byte, error) {
	answer, err := s.cfg.Appoint(statewriter.WithSource(ctx, conn.RemoteAddr().String()), req.Request, req.Proof)

	kind := fleet.KindOf(err)
	if (kind == fleet.Denied || kind == fleet.Unauthenticated) && s.cfg.Notes != nil {
		s.cfg.Notes.Add(fleet.Activity{
			Kind:    fleet.AuditDenial,
			Action:  entry.KindAppointOperator.Operation(),
			Outcome: fleet.OutcomeDenied,
			Address: conn.RemoteAddr().String(),
			Detail:  map[string]string{"Error": apicall.ErrorCode(err), "ClaimedOperator": fleet.RootOperator},
		})
	}
	return answer, err
}
