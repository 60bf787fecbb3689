package cli

import (
	"flag"
	"log"
	"os"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"fleet/node"
	"fleet/node/cli/agentcmd"
	"fleet/node/cli/cmdenv"
	"fleet/node/feature/session"
	"fleet/node/lib/passphrase"
	"fleet/node/system/config"
	"fleet/node/system/service"
)

// noRoot is a directory that does not exist and that not even root can create.
const noRoot = "/proc/none"

var defaultCompleteWithin = cmdenv.CompleteWithin

// TestMain runs the tests, or acts as the fleet binary for them. Neither sees the
// configuration, data, socket or service of an agent that is installed on this machine.
func TestMain(m *testing.M) {
	for _, path := range []*string{&config.DefaultFile, &config.DefaultDataDir, &config.DefaultSocket} {
		*path = noRoot + *path
	}
	cmdenv.CompleteWithin = time.Minute // keep completion from timing out on a busy machine
	agentcmd.AdjustDev = adjustDev
	agentcmd.AdjustAgent = func(c *node.Config) { c.Home = os.Getenv("HOME") } // not the profile of the tests' user
	passphrase.Work = 10
	main := func(args []string) int {
		// On a busy machine, any command can be slow. So it explains its wait only if a script asks for that.
		patience, _ := time.ParseDuration(os.Getenv("TEST_PATIENCE"))
		return mainWith(args, "1.2.3", "", func() (service.Manager, error) { return nil, errNoManager }, patience)
	}
	fleet := func() {
		if len(os.Args) == 2 && os.Args[1] == workerCommand {
			if err := serveCommands(main); err != nil {
				log.Fatal(err)
			}
			os.Exit(0)
		}
		os.Exit(main(os.Args))
	}
	if len(os.Args) > 1 && os.Args[1] == session.ChildCommand { // a session child's argv[0] is not always "fleet"
		fleet()
	}
	testscript.Main(cleanEnvironment{m}, map[string]func(){"fleet": fleet})
}

// cleanEnvironment runs the tests without the developer's settings for fleet and AWS.
type cleanEnvironment struct{ m *testing.M }

func (c cleanEnvironment) Run() int {
	for _, v := range os.Environ() {
		name, _, _ := strings.Cut(v, "=")
		switch name {
		case "FLEET_REQUIRE_TOOLS", "FLEET_SEED", "FLEET_ROUNDS": // these configure tests
		default:
			if strings.HasPrefix(name, "FLEET_") || strings.HasPrefix(name, "AWS_") {
				_ = os.Unsetenv(name) // fails only for an invalid name
			}
		}
	}
	// These tests mostly wait. An explicit -parallel is parsed later, and wins.
	flag.Set("test.parallel", strconv.Itoa(runtime.GOMAXPROCS(0)+3))
	return c.m.Run()
}
