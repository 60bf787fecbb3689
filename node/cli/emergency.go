package cli

import "github.com/urfave/cli/v2"

// shellFlags returns the flags that shell and exec share.
func shellFlags() []cli.Flag {
	return flags(sessionFlags(), clientFlags())
}

// openVisit opens the session for shell and exec.
func (e *env) openVisit(c *cli.Context, host, user string) (*visit, error) {
	api, err := e.connect(c)
	if err != nil {
		return nil, err
	}
	defer api.Close()
	return e.open(c, api, host, user)
}
