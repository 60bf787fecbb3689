package agentcmd

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/errno"
	"fleet/node/operator/doctor"
	"fleet/node/operator/setup"
	"fleet/node/protocol/bootstrap"
	"fleet/node/system/config"
	"fleet/node/system/service"
)

const (
	maxStepRequest = 1 << 20
	routeTimeout   = 5 * time.Second
)

// runEnrollStep is the host's side of "fleet enroll"; see package bootstrap.
func runEnrollStep(ctx context.Context, env *cmdenv.Env, step string) error {
	env.Sent = true // the client takes a usage error for a binary that lacks this command

	cfg, err := config.Load(config.Sources{File: config.DefaultFile, Getenv: env.Getenv})
	if err != nil {
		return err
	}

	var response any
	switch step {
	case bootstrap.StepInspect:
		response, err = inspectHost(ctx, env, cfg)
	case bootstrap.StepProbe:
		response, err = probeRoutes(ctx, env)
	case bootstrap.StepKeys:
		response, err = firstVoterKeys(cfg)
	case bootstrap.StepCreate:
		err = enrollFirstVoter(env, cfg)
	case bootstrap.StepPlanRemoval:
		_, response, err = planUnenrollment(ctx, env)
	case bootstrap.StepRemove:
		response, err = unenrollHost(ctx, env)
	default:
		err = cmdenv.Usagef("unknown step %q", step)
	}
	if err != nil {
		return err
	}
	return json.NewEncoder(env.Out).Encode(response)
}

func readStepRequest(env *cmdenv.Env, request any) error {
	return json.NewDecoder(bounded.Reader(env.In, maxStepRequest)).Decode(request)
}

// inspectHost describes this host. It fails if the host is not enrolled and could not join.
func inspectHost(ctx context.Context, env *cmdenv.Env, cfg *config.Config) (*bootstrap.Facts, error) {
	facts, err := hostFacts(ctx, env, cfg)
	if err != nil {
		return nil, err
	}
	enrolled, err := enrollment.ReadEnrolledFleet(cfg.DataDir)
	if err != nil {
		return nil, err
	}

	// A clone that has found its original is not enrolled, but still has the original's key.
	if _, _, err := enrollment.OpenDir(cfg.DataDir); enrollment.IsCopy(err) {
		if enrollment.HasLog(cfg.DataDir) {
			return nil, err // as in "fleet join", a copy of a voter must be purged first
		}
		facts.Node = "" // it gets a new key when it joins
	}
	if enrolled == nil {
		facts.Warnings, err = checkCanJoin(ctx, env, cfg)
		return facts, err
	}

	// A clone must not pass for the member from which it was copied.
	if !facts.Running && enrollment.Moved(cfg.DataDir, env.Now()) {
		return nil, fleet.Errorf(fleet.Conflict, "%s has the identity of %s, from another machine", cfg.DataDir, enrolled.NodeName).
			WithHint("if this host is a clone, run there: fleet uninstall --purge")
	}
	facts.Node = enrolled.Node
	facts.Fleet = enrolled.Fleet
	facts.FleetName = enrolled.Name
	return facts, nil
}

// hostFacts returns the facts that do not depend on whether the host is enrolled.
func hostFacts(ctx context.Context, env *cmdenv.Env, cfg *config.Config) (*bootstrap.Facts, error) {
	hostname, err := env.Hostname()
	if err != nil {
		return nil, err
	}
	port, err := listenPort(cfg.Listen)
	if err != nil {
		return nil, err
	}
	facts := &bootstrap.Facts{Hostname: hostname, ConfiguredName: cfg.Name, Port: port}

	_, err = setup.Advertise(ctx, cfg) // without a route to consult, only the configuration gives an address
	facts.AddressIsSet = err == nil

	// A host need not have a default route, a key or an agent, so these errors only leave a fact empty.
	if address, err := setup.Advertise(ctx, cfg, setup.DefaultRoute...); err == nil {
		facts.Address = address
	}
	if key, err := identity.LoadKey(filepath.Join(cfg.DataDir, "keys", "agent.key")); err == nil {
		facts.Node = fleet.NodeIDOf(key.Public())
	}
	if agent, err := client.OpenLocal(cfg.Socket).Status(ctx); err == nil {
		facts.Running = true
		facts.Address = agent.Address
		facts.Candidate = agent.Candidate
	}
	return facts, nil
}

func listenPort(address string) (uint16, error) {
	_, text, err := net.SplitHostPort(address)
	if err != nil {
		return 0, fmt.Errorf("listen address: %w", err)
	}
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return 0, fmt.Errorf("listen address: %w", err)
	}
	return uint16(port), nil
}

// checkCanJoin makes the checks with which "fleet join" starts: the service, the disk and the port.
func checkCanJoin(ctx context.Context, env *cmdenv.Env, cfg *config.Config) ([]fleet.Warning, error) {
	manager, err := env.Manager()
	if err != nil {
		return nil, err
	}
	program, err := env.Program()
	if err != nil {
		return nil, fmt.Errorf("locate this binary: %w", err)
	}

	spec := service.Spec{Binary: program, Version: env.Version, Config: config.DefaultFile, DataDir: cfg.DataDir}
	plan, err := setup.PlanService(ctx, manager, spec, cfg)
	if err != nil {
		return nil, err
	}

	const startsAgent = true
	return doctor.Preflight(doctor.Options{Config: cfg, Now: env.Now, Running: plan.Restarts()}, startsAgent)
}

// probeRoutes connects to all requested addresses at once.
func probeRoutes(ctx context.Context, env *cmdenv.Env) ([]bootstrap.Route, error) {
	var addresses []string
	if err := readStepRequest(env, &addresses); err != nil {
		return nil, err
	}

	routes := make([]bootstrap.Route, len(addresses))
	var wg sync.WaitGroup
	for i, address := range addresses {
		wg.Go(func() { routes[i] = probeRoute(ctx, env, address) })
	}
	wg.Wait()
	return routes, nil
}

func probeRoute(ctx context.Context, env *cmdenv.Env, address string) bootstrap.Route {
	ctx, cancel := context.WithTimeout(ctx, routeTimeout)
	defer cancel()

	peer, err := enrollment.Probe(ctx, enrollment.ProbeOptions{Address: address, Now: env.Now, Dial: env.Dial})
	if err != nil {
		return bootstrap.Route{Refused: errno.Is(err, syscall.ECONNREFUSED), Error: err.Error()}
	}
	return bootstrap.Route{Fleet: peer.Fleet}
}

func firstVoterKeys(cfg *config.Config) (*bootstrap.HostKeys, error) {
	voter, err := enrollment.PrepareFirstVoter(cfg.DataDir)
	if err != nil {
		return nil, err
	}
	return &voter.Keys, nil
}

func enrollFirstVoter(env *cmdenv.Env, cfg *config.Config) error {
	var charter bootstrap.Charter
	if err := readStepRequest(env, &charter); err != nil {
		return err
	}
	voter, err := enrollment.PrepareFirstVoter(cfg.DataDir)
	if err != nil {
		return err
	}
	return voter.Enroll(&charter)
}
