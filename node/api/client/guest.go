package client

// Someone who logs in has no key that the fleet knows yet. They send GuestPreamble instead of a
// proof. The voter sends a Welcome and trust.json, reads one GuestCall, and sends one GuestReply.
//
// A login takes two calls. Providers returns the identity providers at which the user can sign in.
// FinishLogin then trades the provider's authorization code for a lease: temporary permissions for
// the user's key. Before each call, the guest checks the host against trust.json, the signed list
// of voters.
//
// Someone who has the root key needs only one call, Appoint, which makes them an operator.

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/wire"
	"fleet/node/transport"
)

// Constants of the guest protocol.
const (
	GuestPreamble = "fleet-login/1"
	MaxGuestCall  = 16 << 10
	MaxGuestReply = 1 << 20
	GuestTimeout  = 30 * time.Second // time limit for the voter to handle the call
)

// UnparsableGuestCall is a voter's error for a GuestCall that it cannot decode.
const UnparsableGuestCall = "cannot parse the login request"

// GuestCall has Finish, Appoint, or a Challenge that asks for the providers. It is sent as JSON.
type GuestCall struct {
	Challenge []byte                        `json:"Challenge,omitempty"`
	Discover  string                        `json:"Discover,omitempty"` // the provider whose AuthURL is needed
	Finish    *fleet.FinishLoginRequest     `json:"Finish,omitempty"`
	Appoint   *fleet.AppointOperatorRequest `json:"Appoint,omitempty"`

	ClientAddress string `json:"ClientAddress,omitempty"` // as in AddressHeader
}

// GuestReply answers a GuestCall.
type GuestReply struct {
	Kind    fleet.Kind `msgpack:"k,omitempty"`
	Message string     `msgpack:"m,omitempty"` // set if the call failed
	Hint    string     `msgpack:"h,omitempty"`

	Body       []byte                  `msgpack:"b,omitempty"` // JSON
	Signatures []identity.KeySignature `msgpack:"s,omitempty"` // of identity.ProvidersStatement
}

// Guest calls a fleet without a credential. Its methods may be called from any goroutine.
type Guest struct {
	client *Client // only its trust and options are used
	id     fleet.ID

	mu        sync.Mutex
	addresses []string      // most recently successful first
	ahead     time.Duration // fleet time minus the local clock, as the last voter claimed
}

// NewGuest returns a guest of a fleet. Of opts, it uses Addresses, Dial, Now, the fields about
// trust, and the Agent's trust.json. It also tries the voters that it learns of.
func NewGuest(id fleet.ID, opts Options) *Guest {
	if opts.Now == nil {
		opts.Now = time.Now
	}
	if opts.Dial == nil {
		opts.Dial = new(net.Dialer).DialContext
	}
	if opts.KeepTrust == nil {
		opts.KeepTrust = func(fleet.PublicKey, *identity.Trust) {} // a guest verifies voters even if it saves nothing
	}
	return &Guest{client: &Client{opts: opts}, id: id, addresses: slices.Clone(opts.Addresses)}
}

// Fleet returns the fleet's ID.
func (g *Guest) Fleet() fleet.ID { return g.id }

// TrustFloor returns the floor for the credential of a login.
func (g *Guest) TrustFloor() identity.TrustFloor { return g.client.TrustFloor() }

// Addresses returns the known voter addresses.
func (g *Guest) Addresses() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.addresses)
}

// Providers returns the identity providers, sorted by name. If discover names an OIDC provider,
// the voters contact it to complete its offer.
//
// A compromised voter could send the user to a false provider. The list must therefore be signed
// by as many voters as trust.json requires, together with a random challenge that prevents replay.
func (g *Guest) Providers(ctx context.Context, discover string) (offers []fleet.ProviderOffer, err error) {
	call := GuestCall{Challenge: []byte(rand.Text()), Discover: discover}
	err = g.call(ctx, call, func(r *GuestReply) error {
		statement := identity.ProvidersStatement(g.id, call.Challenge, r.Body)
		if !g.client.Trust().SignedBy(identity.UseProviders, statement, r.Signatures) {
			return fleet.Errorf(fleet.Unavailable, "the voter sent identity providers that the other voters did not sign").
				WithHint("this voter may be compromised")
		}
		return json.Unmarshal(r.Body, &offers)
	})
	return offers, err
}

// FinishLogin exchanges an OIDC authorization code for a lease.
func (g *Guest) FinishLogin(ctx context.Context, req *fleet.FinishLoginRequest) (*fleet.FinishLoginResult, error) {
	result := new(fleet.FinishLoginResult)
	call := GuestCall{Finish: req, ClientAddress: clientaddr.From(ctx)}
	err := g.call(ctx, call, func(r *GuestReply) error { return json.Unmarshal(r.Body, result) })
	return result, err
}

// appointOnHost is the way to add an operator where Guest.Appoint cannot.
const appointOnHost = "copy the root key to a host, and run there: fleet operator add NAME --new FILE --admin --root-key KEY; " +
	"delete that copy of the key, bring FILE here, and run: fleet login --key-file FILE"

// Appoint adds an operator on the authority of the root key.
func (g *Guest) Appoint(ctx context.Context, req *fleet.AppointOperatorRequest) error {
	err := g.call(ctx, GuestCall{Appoint: req}, func(*GuestReply) error { return nil })

	g.mu.Lock()
	defer g.mu.Unlock()

	// The request is not signed again for that time, because a single voter could have made it up.
	if err != nil && g.ahead > ProofValid {
		return fleet.Errorf(fleet.KindOf(err), "fleet time is %s ahead of this machine's clock: %w", g.ahead.Round(time.Second), err).
			WithHint("correct this machine's clock; if that is right, %s", appointOnHost)
	}
	return err
}

// call tries each voter until one succeeds or returns a permanent error.
func (g *Guest) call(ctx context.Context, call GuestCall, read func(*GuestReply) error) error {
	body, err := json.Marshal(call)
	if err != nil {
		return err
	}
	if len(body) > MaxGuestCall {
		return fleet.Errorf(fleet.TooLarge, "the login request exceeds %d bytes", MaxGuestCall)
	}

	var tried []string
	var voterErr error  // the first error in a voter's reply
	var unreached error // the errors of all addresses that gave no reply
	for ctx.Err() == nil {
		addr, ok := g.nextAddress(tried)
		if !ok {
			break
		}
		tried = append(tried, addr)

		reply, err := g.exchange(ctx, addr, body)
		if err != nil {
			unreached = errors.Join(unreached, fmt.Errorf("%s: %w", addr, err))
			continue
		}
		replyErr := readGuestReply(reply, read)
		if replyErr == nil {
			g.preferAddress(addr)
			return nil
		}

		// An authorization code works only once. If this voter failed after using it, the next one
		// reports only that the code was already used, so keep the first error.
		voterErr = cmp.Or(voterErr, replyErr)
		if kind := fleet.KindOf(replyErr); kind != fleet.Unavailable && kind != fleet.NoQuorum {
			return voterErr // another voter would not help
		}
	}

	if err := ctx.Err(); err != nil {
		return err
	}
	if voterErr != nil {
		return voterErr
	}
	return fleet.Errorf(fleet.NoQuorum, "no voter accepts logins: %v", unreached)
}

// nextAddress returns the first known address that is not in tried. It reads the list again each
// time, because an exchange can add addresses.
func (g *Guest) nextAddress(tried []string) (addr string, ok bool) {
	for _, addr := range g.Addresses() {
		if !slices.Contains(tried, addr) {
			return addr, true
		}
	}
	return "", false
}

// readGuestReply returns the error that a reply carries, or else passes the reply to read.
func readGuestReply(reply *GuestReply, read func(*GuestReply) error) error {
	if reply.Message != "" {
		return fleet.Errorf(reply.Kind, "%s", reply.Message).WithHint("%s", reply.Hint)
	}
	return read(reply)
}

// preferAddress makes addr the first address to try.
func (g *Guest) preferAddress(addr string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.addresses = usableAddresses(slices.Concat([]string{addr}, g.addresses))
}

// learnAddresses adds addresses to try after the known ones.
func (g *Guest) learnAddresses(addrs []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.addresses = usableAddresses(slices.Concat(g.addresses, addrs))
}

// learnTime records the fleet time that a voter reports.
func (g *Guest) learnTime(reported int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ahead = time.Unix(0, reported).Sub(g.client.opts.Now())
}

// usableAddresses returns the first maxAddresses valid addresses, without duplicates.
func usableAddresses(candidates []string) []string {
	var all []string
	for _, a := range candidates {
		if !slices.Contains(all, a) && len(all) < maxAddresses && identity.CheckAddress(a) == nil {
			all = append(all, a)
		}
	}
	return all
}

// exchange sends a call, provided that the host is a voter in the newest known trust.json.
func (g *Guest) exchange(ctx context.Context, addr string, call []byte) (*GuestReply, error) {
	dialing, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	const anyMember = ""
	conn, err := transport.DialAPI(dialing, g.client.opts.Dial, addr, g.id, anyMember, g.client.opts.Now)
	if err != nil {
		return nil, err
	}
	defer conn.Close() //nolint:errcheck // the reply has arrived, or there is another error
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()

	// The call can contain an authorization code, so verify the host before sending it.
	w, err := g.greetVoter(ctx, conn)
	if err != nil {
		return nil, err
	}
	g.learnAddresses(w.Quorum[:min(len(w.Quorum), maxQuorum)])
	g.learnTime(w.Time)

	if err := sendFrame(conn, call, GuestTimeout+dialTimeout); err != nil {
		return nil, err
	}
	reply := new(GuestReply)
	return reply, wire.ReadMessage(conn, MaxGuestReply, reply)
}

// greetVoter runs the guest preamble, and fails unless the host is a voter.
func (g *Guest) greetVoter(ctx context.Context, conn *transport.Conn) (*Welcome, error) {
	if err := sendFrame(conn, []byte(GuestPreamble), dialTimeout); err != nil {
		return nil, err
	}
	var w Welcome
	if err := wire.ReadMessage(conn, MaxPreamble, &w); err != nil {
		return nil, err
	}
	if !w.OK {
		return nil, errors.New("the host refused the login request")
	}
	shown, err := wire.ReadFrame(conn, MaxGuestReply)
	if err != nil {
		return nil, err
	}

	// A former voter could present an old trust.json that still lists it. The newest of its copy
	// and those on this machine therefore decides.
	root, err := firstRootKey(conn)
	if err != nil {
		return nil, err
	}
	g.client.adoptLocalTrust(ctx, root)
	trust, err := g.client.adoptPresentedTrust(root, shown)
	if err != nil {
		return nil, err
	}
	if trust == nil || !trust.IsVoter(conn.Peer.Node, conn.Peer.Key) {
		return nil, errors.New("the host is not a voter")
	}
	return &w, nil
}

// Guest returns a Guest for the client's fleet, starting from the client's trust.json.
func (c *Client) Guest() *Guest {
	c.mu.Lock()
	defer c.mu.Unlock()

	opts := c.opts
	addresses := slices.Concat(c.addresses, c.quorum)
	opts.Addresses = slices.DeleteFunc(addresses, func(a string) bool { return a == throughAgent })
	g := NewGuest(c.cred.Fleet, opts)
	g.client.trust = c.trust
	g.client.root = c.root
	return g
}
