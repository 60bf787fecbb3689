package querycmd

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/operator/compliance"
	"fleet/node/spec/findingspec"
)

func asffFlags() []cli.Flag {
	return []cli.Flag{
		opt.ASFF.Define("print findings for AWS Security Hub, one request of up to 100 findings per line"),
		opt.AwsAccount.Define("with --asff, the `ID` of the AWS account to import into"),
		opt.AwsRegion.Define("with --asff, the AWS `REGION` to import into"),
	}
}

// asffAccount checks the flags of --asff, and returns the account that they name.
func asffAccount(c *cli.Context) (findingspec.Account, error) {
	a := findingspec.Account{
		ID:     strings.ReplaceAll(strings.TrimSpace(opt.AwsAccount.Get(c)), "-", ""), // the AWS console groups the digits
		Region: strings.ToLower(strings.TrimSpace(opt.AwsRegion.Get(c))),
	}
	named := opt.AwsAccount.IsSet(c) || opt.AwsRegion.IsSet(c)
	otherForm := cmdenv.Opt.Output.IsSet(c) && cmdenv.Opt.Output.Get(c) != cmdenv.FormJSON

	switch {
	case !opt.ASFF.Get(c) && named:
		return a, cmdenv.Usagef("--aws-account and --aws-region require --asff")
	case !opt.ASFF.Get(c):
		return a, nil
	case cmdenv.Opt.At.IsSet(c):
		return a, cmdenv.Usagef("--asff cannot be combined with --at: past results would replace the current findings")
	case opt.Evidence.Get(c) || otherForm:
		return a, cmdenv.Usagef("--asff prints JSON, and cannot be combined with --evidence or another output form")
	case named && !regexp.MustCompile(`^\d{12}$`).MatchString(a.ID):
		return a, cmdenv.Usagef("--aws-account must be an account ID of 12 digits, got %.40q", opt.AwsAccount.Get(c))
	case named && !regexp.MustCompile(`^[a-z]+(-[a-z]+)+-\d+$`).MatchString(a.Region):
		return a, cmdenv.Usagef("--aws-region must be a region such as eu-west-1, got %.40q", opt.AwsRegion.Get(c))
	}
	return a, nil
}

// printASFF prints one BatchImportFindings request per line.
func printASFF(env *cmdenv.Env, r *compliance.Report, account findingspec.Account) error {
	for batch := range slices.Chunk(r.ASFF(account, env.Now()), compliance.MaxImport) {
		line, err := json.Marshal(map[string]any{"Findings": batch})
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintln(env.Out, display.EscapeJSON(string(line))); err != nil {
			return err
		}
	}
	return nil
}
