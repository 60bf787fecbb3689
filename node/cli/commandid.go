package cli

import (
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/feature/doorway"
	"fleet/node/fleet"
	"fleet/node/ssm"
)

// commandIs explains the argument COMMAND.
const commandIs = `COMMAND is an ID, the first characters of one (four or more), or "last", which is
the newest of your own.`

// lastCommand is the word for the newest command of who says it: what somebody else
// has sent meanwhile is not his to cancel.
const lastCommand = "last"

// prefixesFrom is how many of the newest commands are searched for one whose ID
// begins as was typed.
const prefixesFrom = 200

var idPrefix = regexp.MustCompile(`^[0-9a-f][0-9a-f-]{3,34}$`)

// checkCommandID refuses what names no command in any fleet.
func checkCommandID(text string) error {
	if text == lastCommand || idPrefix.MatchString(text) {
		return nil
	}
	if _, err := fleet.ParseCommandID(text); err != nil {
		return usagef("%s", err).WithHint("see which there are: fleet command ls; the beginning of an ID is enough, from four characters on")
	}
	return nil
}

// reachCommand connects, within --timeout, and finds the command that the first
// argument means; end closes the connection.
func (e *env) reachCommand(c *cli.Context) (api *client.Client, id fleet.CommandID, end func(), err error) {
	if api, end, err = e.connectWithin(c); err != nil {
		return nil, "", nil, err
	}
	if id, err = findCommandID(c, api, c.Args().First(), sentCommands); err != nil {
		end()
		return nil, "", nil, err
	}
	return api, id, end, nil
}

// listed is a kind of commands among which one is found.
type listed struct {
	noun, verb, hint string // hint is how the first one is made
	filters          []ssm.CommandFilter
}

var (
	sentCommands   = listed{noun: "command", verb: "sent", hint: sayWhatRunsHint}
	openedSessions = listed{"session", "opened", "fleet shell HOST", []ssm.CommandFilter{{Key: "DocumentName", Value: doorway.Document}}}
)

// findCommandID is the command that a person means: by its ID, by the beginning
// of it (four characters or more, of the newest commands), or as "last", his own newest.
func findCommandID(c *cli.Context, api *client.Client, text string, of listed) (fleet.CommandID, error) {
	if id, err := fleet.ParseCommandID(text); err == nil {
		return id, nil
	}
	if text == lastCommand {
		return ownNewest(c, api, of)
	}
	newest, err := newestCommands(c, api, ssm.ListCommandsRequest{Filters: of.filters}, prefixesFrom)
	if err != nil {
		return "", err
	}
	if len(newest.Commands) == 0 {
		return "", fleet.Errorf(fleet.NotFound, "no %s has run yet", of.noun).WithHint("%s", of.hint)
	}
	var found []string
	for _, cmd := range newest.Commands {
		if strings.HasPrefix(cmd.CommandId, text) {
			found = append(found, cmd.CommandId)
		}
	}
	switch len(found) {
	case 0:
		return "", fleet.Errorf(fleet.NotFound, "none of the newest %d %ss begins with %s", len(newest.Commands), of.noun, text).
			WithHint("see which there are: fleet %s ls", of.noun)
	case 1:
		return fleet.CommandID(found[0]), nil
	}
	return "", fleet.Errorf(fleet.Conflict, "%d %ss begin with %s", len(found), of.noun, text).WithHint("%s", strings.Join(found[:min(len(found), 5)], ", "))
}

// ownNewest is what "last" means. Who looks at a host in a session, and then cancels his
// last command, does not mean that session.
func ownNewest(c *cli.Context, api *client.Client, of listed) (fleet.CommandID, error) {
	req := ssm.ListCommandsRequest{MaxResults: 10, Filters: append(slices.Clip(of.filters), ssm.CommandFilter{Key: "Operator", Value: string(api.Operator())})}
	for {
		var page ssm.ListCommandsResult
		if err := api.Call(c.Context, "ListCommands", req, &page); err != nil {
			return "", err
		}
		for _, cmd := range page.Commands {
			if cmd.DocumentName != doorway.Document || of.noun == openedSessions.noun {
				return fleet.CommandID(cmd.CommandId), nil
			}
		}
		if req.NextToken = page.NextToken; req.NextToken == "" {
			return "", fleet.Errorf(fleet.NotFound, "%s has %s no %s yet", api.Operator(), of.verb, of.noun).WithHint("those of others: fleet %s ls", of.noun)
		}
	}
}
