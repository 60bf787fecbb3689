package cli

import (
	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/ssm"
)

// commandIs explains the argument COMMAND.
const commandIs = `COMMAND is an ID, the first characters of one (four or more), or "last", which is
the newest of your own.`

// reachCommand connects, within --timeout, and finds the command that the first
// argument means; end closes the connection.
func (e *env) reachCommand(c *cli.Context) (api *client.Client, id fleet.CommandID, end func(), err error) {
	if api, end, err = e.connectWithin(c); err != nil {
		return nil, "", nil, err
	}
	if id, err = run.Find(c.Context, api, c.Args().First(), run.Commands); err != nil {
		end()
		return nil, "", nil, err
	}
	return api, id, end, nil
}

func checkCommandID(text string) error { return run.CheckID(text) }

func newestCommands(c *cli.Context, api *client.Client, req ssm.ListCommandsRequest, limit int) (*ssm.ListCommandsResult, error) {
	return run.Newest(c.Context, api, req, limit)
}

func describeCommand(c *cli.Context, api *client.Client, id string) (*run.Detail, error) {
	return run.Describe(c.Context, api, fleet.CommandID(id))
}
