package api

// This file serves the login requests of unauthenticated clients. See client.Guest.

import (
	"context"
	"encoding/json"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/quota"
	"fleet/node/lib/wire"
	"fleet/node/transport"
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
	store, err := s.cfg.Control.Read(ctx, true)
	if err != nil {
		return err
	}
	trust := store.Trust()
	if trust == nil {
		return fleet.Errorf(fleet.Unavailable, "this voter has no state yet")
	}

	welcome := client.Welcome{OK: true, Quorum: s.voterAddresses(store)}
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
	var reply client.GuestReply
	reply.Body, reply.Signatures, err = s.answerGuest(ctx, conn, body)
	if err != nil {
		e := respond.Public(err)
		reply = client.GuestReply{Kind: e.Kind, Message: e.Message, Hint: e.Hint}
		if fleet.KindOf(err) == fleet.Other && ctx.Err() == nil {
			s.cfg.Logger.Error("login failed", "addr", conn.RemoteAddr(), "err", err)
		}
	}

	// The identity provider may have taken longer than the preamble's deadline.
	if err := conn.SetDeadline(time.Now().Add(preambleTimeout)); err != nil {
		return err
	}
	return wire.WriteFrame(conn, wire.MustMarshal(reply))
}

func (s *Server) answerGuest(ctx context.Context, conn *authConn, body []byte) ([]byte, []identity.KeySignature, error) {
	call, err := apicall.Decode[client.GuestCall](body)
	if err != nil {
		// The parse error could leak an authorization code.
		return nil, nil, fleet.Errorf(fleet.Invalid, client.UnparsableGuestCall)
	}

	source := transport.SourceOf(conn.RemoteAddr())
	tooFast := s.guestRates.Take(source, time.Now()) > 0
	if tooFast || !s.guests.Acquire(source) {
		return nil, nil, fleet.Errorf(fleet.Unavailable, "too many logins at once").WithHint("try again in a moment")
	}
	defer s.guests.Release(source)

	ctx, cancel := context.WithTimeout(ctx, client.GuestTimeout)
	defer cancel()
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
