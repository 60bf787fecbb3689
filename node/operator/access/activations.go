package access

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// MaxTokenAddresses is how many addresses a join token holds.
const MaxTokenAddresses = 5

// ActivationOptions describes a new activation.
type ActivationOptions struct {
	Limit             int           // how many hosts can join
	Lifetime          time.Duration // by the fleet's clock
	Name, Description string
	Labels            map[string]string
	Replaces          string   // name or ID of the host to replace
	Addresses         []string // addresses to put in the join token; defaults to the voters' addresses
	TokenFile         string   // a new file for the token, if not empty

	// Expires, if set, overrides Lifetime. It is for SSM clients, which specify an absolute time.
	// A zero time selects the voters' default.
	Expires     *ssm.Time
	IamRole     string
	LiteralTags bool
}

// Activation is the result of CreateActivation.
type Activation struct {
	Token    identity.JoinToken
	Replaces *fleet.NodeView
	Existed  bool // TokenFile already held the token of an equal, unexpired activation

	// EndsWith names the caller's access, such as their login, if the token can end with it. Until is
	// then the time at which the token ends at the latest.
	EndsWith string
	Until    fleet.Instant
}

// EndNote tells the creator of a token that it ends with their access. It returns "" if it does not.
func (a *Activation) EndNote() string {
	if a.EndsWith == "" {
		return ""
	}
	return fmt.Sprintf("the token ends with %s: on %s at the latest", a.EndsWith, operator.Date(a.Until))
}

// Activations returns all activations.
func Activations(ctx context.Context, api *client.Client) ([]ssm.Activation, error) {
	var req ssm.DescribeActivationsRequest
	return operator.List(ctx, api, ops.DescribeActivations, &req, &req.NextToken,
		func(p *ssm.DescribeActivationsResult) ([]ssm.Activation, string) {
			return p.ActivationList, p.NextToken
		})
}

// CreateActivation creates an activation and its join token. Only the public half
// of the token's key is sent to the fleet.
func CreateActivation(ctx context.Context, api *client.Client, o ActivationOptions) (*Activation, error) {
	now, err := api.TimeForExpiry(ctx)
	if err != nil {
		return nil, err
	}
	req := o.request(now)

	var a Activation
	if o.Replaces != "" {
		a.Replaces, err = targets.One(ctx, api, o.Replaces, true)
		if err != nil {
			return nil, err
		}
		req.Replaces = string(a.Replaces.InstanceId)
	}

	// Do everything that can fail before creating the activation.
	a.Token, err = newToken(ctx, api, o.Addresses)
	if err != nil {
		return nil, err
	}
	key := a.Token.Code.Key().Public()
	req.PublicKey = key[:]

	if o.TokenFile == "" {
		return &a, a.register(ctx, api, req)
	}

	file, err := private.Create(o.TokenFile)
	if errors.Is(err, fs.ErrExist) {
		a.Token, a.Existed = existingToken(ctx, api, o, req, a.Token)
		if a.Existed {
			return &a, nil
		}
		return nil, fleet.Errorf(fleet.Invalid, "--token-file: %w", err).
			WithHint("choose another file name, or delete the file if its token is no longer needed")
	}
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "--token-file: %w", err)
	}

	saveErr := a.registerAndSave(ctx, api, req, file)
	if err := errors.Join(saveErr, file.Close()); err != nil {
		// A file without a valid token would make the next attempt fail.
		return &a, errors.Join(err, os.Remove(o.TokenFile))
	}
	return &a, nil
}

// request converts the options that need no lookup. now is the fleet's time.
func (o ActivationOptions) request(now time.Time) *ssm.CreateActivationRequest {
	req := &ssm.CreateActivationRequest{
		RegistrationLimit:   o.Limit,
		DefaultInstanceName: o.Name,
		Description:         o.Description,
		ExpirationDate:      ssm.Time(now.Add(o.Lifetime).Unix()),
		IamRole:             o.IamRole,
		LiteralTags:         o.LiteralTags,
	}
	if o.Expires != nil {
		req.ExpirationDate = *o.Expires
	}
	for _, key := range slices.Sorted(maps.Keys(o.Labels)) {
		req.Tags = append(req.Tags, ssm.Tag{Key: key, Value: o.Labels[key]})
	}
	return req
}

// register creates the activation in the fleet, and completes a.Token with its ID.
func (a *Activation) register(ctx context.Context, api *client.Client, req *ssm.CreateActivationRequest) (err error) {
	var created ssm.CreateActivationResult
	if err := ops.CreateActivation.Call(ctx, api, *req, &created); err != nil {
		return err
	}

	a.EndsWith = created.EndsWith
	a.Until = fleet.Instant(created.ExpirationDate)
	a.Token.Activation, err = fleet.ParseActivationID(created.ActivationId)
	return err
}

// registerAndSave is register, but also writes the token to a file.
func (a *Activation) registerAndSave(ctx context.Context, api *client.Client, req *ssm.CreateActivationRequest, file *os.File) error {
	if err := a.register(ctx, api, req); err != nil {
		return err
	}
	_, err := fmt.Fprintln(file, a.Token.Encode())
	return err
}

// existingToken returns the token in the token file if its activation matches req and has not
// expired. This makes the command idempotent.
func existingToken(ctx context.Context, api *client.Client, o ActivationOptions, req *ssm.CreateActivationRequest,
	wanted identity.JoinToken) (token identity.JoinToken, ok bool) {
	const surroundingSpace = 64
	text, err := bounded.ReadFile(o.TokenFile, identity.MaxJoinToken+surroundingSpace)
	if err != nil {
		return token, false
	}
	token, err = identity.ParseJoinToken(string(text))
	if err != nil || token.Root != wanted.Root {
		return token, false
	}
	if len(o.Addresses) > 0 && !slices.Equal(token.Addresses, wanted.Addresses) {
		return token, false
	}

	all, err := Activations(ctx, api)
	if err != nil {
		return token, false
	}
	return token, slices.ContainsFunc(all, func(a ssm.Activation) bool {
		return a.ActivationId == string(token.Activation) && !a.Expired && matchesRequest(a, req)
	})
}

// matchesRequest reports whether an activation admits hosts as req asks. It ignores the expiry,
// which moves each time that a command is repeated.
func matchesRequest(a ssm.Activation, req *ssm.CreateActivationRequest) bool {
	return a.RegistrationLimit == req.RegistrationLimit &&
		a.DefaultInstanceName == req.DefaultInstanceName &&
		a.Description == req.Description &&
		a.Replaces == req.Replaces &&
		slices.Equal(a.Tags, req.Tags)
}

// newToken builds a join token, without the activation ID, from the root of trust and the
// addresses to contact.
func newToken(ctx context.Context, api *client.Client, addresses []string) (token identity.JoinToken, _ error) {
	current, root, err := CurrentTrust(ctx, api)
	if err != nil {
		return token, err
	}

	if len(addresses) == 0 {
		var quorum fleet.DescribeQuorumResult
		if err := ops.DescribeQuorum.Call(ctx, api, fleet.DescribeQuorumRequest{}, &quorum); err != nil {
			return token, err
		}
		addresses = tokenAddresses(quorum.Members)
	}

	floor := current.Floor()
	return identity.JoinToken{
		Root:      fleet.Sum(root[:]),
		Code:      identity.NewCodeWithFloor(floor),
		Addresses: addresses,
		RootPin:   floor.RootPin,
	}, nil
}

// CurrentTrust returns the newest trust.json, and the fleet's first root key.
func CurrentTrust(ctx context.Context, api *client.Client) (_ *identity.Trust, root fleet.PublicKey, err error) {
	var trust fleet.GetTrustResult
	if err := ops.GetTrust.Call(ctx, api, fleet.GetTrustRequest{}, &trust); err != nil {
		return nil, root, err
	}
	root, err = identity.VerifyRoot(trust.RootCertificate, api.Fleet())
	if err != nil {
		return nil, root, err
	}
	current, err := identity.ParseTrust(trust.Trust, root)
	if err != nil {
		return nil, root, err
	}

	// The voter's answer must not be older than what this client has already seen.
	if seen := api.Trust(); seen != nil && !current.Replaces(seen) {
		current = seen
	}
	return current, root, nil
}

// tokenAddresses returns the voters' addresses for a join token. A dual-stack voter that advertises
// IPv6 is listed with both, so that hosts without IPv6 can join.
func tokenAddresses(members []fleet.QuorumMember) []string {
	var advertised, ipv4 []string
	for _, m := range members {
		if m.Role != fleet.RoleNameVoter || m.Address == "" {
			continue
		}
		advertised = append(advertised, m.Address)
		if m.IPv4Address != "" {
			ipv4 = append(ipv4, m.IPv4Address)
		}
	}

	// A token has few places, so keep some for each family.
	ipv4 = ipv4[:min(len(ipv4), MaxTokenAddresses/2)]
	advertised = advertised[:min(len(advertised), MaxTokenAddresses-len(ipv4))]
	return slices.Concat(advertised, ipv4)
}

// Usable reports whether a host can still join with an activation.
func Usable(a ssm.Activation) bool { return !a.Expired && a.RegistrationsCount < a.RegistrationLimit }

// RevokeActivation makes a join token invalid. Hosts that have already joined are not affected.
func RevokeActivation(ctx context.Context, api *client.Client, id string) error {
	return ops.DeleteActivation.Call(ctx, api, ssm.DeleteActivationRequest{ActivationId: id}, nil)
}

// ParseLabels reads the labels of an activation, each KEY=VALUE.
func ParseLabels(texts []string) (map[string]string, error) {
	labels := map[string]string{}
	for _, text := range texts {
		key, value, ok := strings.Cut(text, "=")
		if !ok {
			return nil, operator.Usagef("invalid --label %q: expected KEY=VALUE", text)
		}
		if err := fleet.CheckLabel(key, value); err != nil {
			return nil, err
		}
		labels[key] = value
	}
	return labels, nil
}
