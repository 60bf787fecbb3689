package cli

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/feature/doorway"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/credentials"
	"fleet/node/operator/run"
	"fleet/node/ssm"
	"fleet/node/trust/authz"
)

func (e *env) operatorCommand() *cli.Command {
	return &cli.Command{
		Name: "operator", Aliases: []string{"operators"}, Category: categoryNouns, Usage: "the people and programs who may sign requests",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list operators and what they may",
				Description: `Example:
  fleet operator ls
  fleet operator ls --former

Exit codes: 0 done, 1 the request failed, 3 no quorum, 4 not allowed, 64 usage`,
				Flags: flags([]cli.Flag{&cli.BoolFlag{Name: "former", Usage: "those whose rights have ended"}},
					outputFlag(), staleFlag(), clientFlags(), timeoutFlag()),
			}, 0, 0, e.connected(e.operatorLs)),
			leaf(&cli.Command{
				Name: "add", Aliases: []string{"create"}, ArgsUsage: "NAME", Usage: "let somebody sign requests",
				Description: `The key is made where it stays: "fleet login" on the other machine shows what to
type here, and --key takes what it shows. --new makes a credential file here, to
be carried to another machine; only the public key goes to the fleet.

--may names permissions; --admin grants all. You can grant only those you have.

Every operator can read hosts, inventory, documents, non-secret parameters, the
list of sessions, and all commands with their arguments and output. Read grants
only that. Secrets require GetSecrets, recordings ReplaySession, and backups
CreateBackup.

SendCommand also permits sessions and cancelling your own commands; CancelCommand
covers those of others. PutTarget and RenameNode can change which hosts other
operators' commands reach. The permissions:
  ` + strings.Join(grantable(), "\n  ") + `

StartSession:USER permits sessions as that account only; repeat it for several.
Granting it requires PutOperator.

--until ends the rights by themselves: at the end of that day, or at a time.

--root-key lets somebody in when no operator is left who could: as root, on any
host of the fleet whose agent runs. No credential is needed.

Examples:
  fleet operator add ada@laptop --key ed25519:pQ... --admin
  fleet operator add ci --new ci.credential --may SendCommand
  fleet operator add audit --new audit.credential --may Read
  fleet operator add kim --key ed25519:zH... --may SendCommand --until 2027-03-31
  sudo fleet operator add ada --new ada.credential --admin --root-key /media/usb/acme.key

Exit codes: 0 done, or it was so already, 1 the request failed, 3 no quorum,
4 not allowed, 64 usage`,
				Flags: flags([]cli.Flag{
					&cli.StringFlag{Name: "key", Usage: "`PUBLICKEY` that \"fleet login\" showed"},
					&cli.StringFlag{Name: "new", Usage: "make a key and write a credential to the new `FILE`"},
				}, rightsFlags("end the rights after this `DATE`, such as 2027-03-31, friday or 30d"),
					[]cli.Flag{rootKeyFlag()}, outputFlag(), clientFlags(), timeoutFlag(), socketFlag()),
			}, 1, 1, e.operatorAdd),
			leaf(&cli.Command{
				Name: "put", ArgsUsage: "NAME", Usage: "change what an operator may",
				Description: `--may is all that he may from now on: what is not named is taken. What he has sent
and made stays. Without --may only the end changes.

Examples:
  fleet operator put ci --may SendCommand,CancelCommand
  fleet operator put kim --may StartSession:deploy
  fleet operator put kim --until 2027-03-31
  fleet operator put kim --until never

Exit codes: 0 done, or it was so already, 1 the request failed, 3 no quorum,
4 not allowed, 64 usage`,
				Flags: flags(rightsFlags("end the rights after this `DATE`, such as 2027-03-31, friday or 30d; \"never\" takes the end away"),
					outputFlag(), clientFlags(), timeoutFlag()),
			}, 1, 1, e.operatorPut),
			leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "end operators' rights",
				Description: `Open connections end at once, and the key never counts again. Activations that the
operator made end too: nobody joins with his tokens any more. Commands that he has
sent go on, and are named; his sessions end within half a minute. The last operator
who may everything stays.

Examples:
  fleet operator rm ci
  fleet operator rm ada@laptop --yes

Exit codes: 0 done, 1 the request failed, 3 no quorum, 4 not allowed, 64 usage`,
				Flags: flags([]cli.Flag{&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask before you end your own rights"}},
					clientFlags(), timeoutFlag()),
			}, 1, -1, e.operatorRm),
		},
	}
}

// rightsFlags say what an operator may.
func rightsFlags(until string) []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "may", Usage: "`OPERATION` to allow; several with commas, or repeated"},
		&cli.BoolFlag{Name: "admin", Usage: "allow everything"},
		&cli.StringFlag{Name: "until", Usage: until},
	}
}

// mayFlags reads --may and --admin; nil when neither was given.
func mayFlags(c *cli.Context) ([]string, error) {
	words := splitCommas(c.StringSlice("may"))
	if c.Bool("admin") {
		if len(words) > 0 {
			return nil, usagef("--admin and --may exclude each other: --admin is everything")
		}
		return []string{authz.All}, nil
	}
	known := append(grantable(), authz.All)
	var may []string
	for _, word := range words {
		operation, user, limited := strings.Cut(word, ":")
		i := slices.IndexFunc(known, func(k string) bool { return strings.EqualFold(k, operation) })
		if i < 0 {
			return nil, usagef("--may %q is no operation that is granted", word).WithHint("one of %s", strings.Join(grantable(), ", "))
		}
		permission := known[i]
		if limited {
			if permission += ":" + user; !authz.IsUser(permission) || strings.ContainsAny(user, "*?") {
				return nil, usagef("--may %q is not of the form StartSession:USER", word).WithHint("name one account, or use StartSession for all accounts")
			}
		}
		if !slices.Contains(may, permission) {
			may = append(may, permission)
		}
	}
	return may, nil
}

// grantable is the operations that an operator may be granted.
func grantable() []string {
	all := []string{authz.ReadOnly}
	for _, op := range authz.Operations {
		if op.Class.Granted() {
			all = append(all, op.Name)
		}
	}
	slices.Sort(all)
	return all
}

func describeOperators(c *cli.Context, api *client.Client) (*fleet.DescribeOperatorsResult, error) {
	result := new(fleet.DescribeOperatorsResult)
	return result, api.Call(c.Context, "DescribeOperators", fleet.DescribeOperatorsRequest{}, result)
}

func (e *env) operatorLs(c *cli.Context, api *client.Client) error {
	all, err := describeOperators(c, api)
	if err != nil {
		return err
	}
	list := all.Operators
	if c.Bool("former") {
		list = all.Former
	}
	names := make([]string, 0, len(list))
	for _, o := range list {
		names = append(names, string(o.Name))
	}
	return e.print(c, result{value: all, names: names, table: func(w io.Writer) {
		former := c.Bool("former")
		ends := slices.ContainsFunc(list, func(o fleet.OperatorView) bool { return o.Until != 0 })
		head := []string{"NAME", "MAY", "SINCE"}
		switch {
		case former:
			head = append(head, "ENDED")
		case ends:
			head = append(head, "UNTIL")
		}
		t := newTable(append(head, "KEY")...)
		for _, o := range list {
			row := []string{string(o.Name), grantText(o.May), date(o.Created)}
			switch {
			case former:
				row = append(row, date(o.Ended))
			case ends && o.Until != 0 && o.Until.Nanos() <= e.now().UnixNano():
				row = append(row, "ended "+date(o.Until))
			case ends:
				row = append(row, date(o.Until))
			}
			t.add(append(row, strings.Join(o.Keys, " "))...)
		}
		t.write(w)
	}})
}

// grantText is what was granted to an operator, for a table.
func grantText(may []string) string {
	if slices.Contains(may, authz.All) {
		return "everything"
	}
	return strings.Join(may, " ")
}

func (e *env) operatorAdd(c *cli.Context) error {
	if err := checkForm(c); err != nil {
		return err
	}
	name, err := fleet.ParseOperatorName(c.Args().First())
	if err != nil {
		return usagef("%s", err)
	}
	may, err := mayFlags(c)
	if err != nil {
		return err
	}
	if len(may) == 0 {
		return usagef("what may %s do?", name).WithHint("--may OPERATION,... or --admin; fleet operator add --help lists the operations")
	}
	if c.String("root-key") != "" && slices.ContainsFunc(may, authz.IsUser) {
		return usagef("StartSession:USER cannot be granted with --root-key").WithHint("add an operator with --admin, who can then grant it")
	}
	until, err := untilFlag(c, e.now())
	if err != nil {
		return err
	}
	path := c.String("new")
	if (path == "") == (c.String("key") == "") {
		return usagef("name the key: either --key PUBLICKEY or --new FILE").
			WithHint("\"fleet login\" on the other machine makes a key and shows it")
	}
	var public fleet.PublicKey
	if path == "" {
		if public, err = fleet.ParsePublicKey(c.String("key")); err != nil {
			return err
		}
	}
	by, done, err := e.appointer(c)
	if err != nil {
		return err
	}
	defer done()
	wrote := false
	if path != "" {
		// It is written first: a key that the fleet knows and nobody has would
		// hold the name.
		own := identity.Credential{Fleet: by.fleet, Name: by.name, Operator: name, Addresses: by.addresses}
		if public, wrote, err = newCredential(path, own); err != nil {
			return err
		}
	}
	made, err := by.add(fleet.PutOperatorRequest{Name: string(name), PublicKey: public[:], May: may, Until: until})
	if err != nil {
		if wrote && fleet.KindOf(err) != fleet.Unknown {
			err = errors.Join(err, os.Remove(path))
		}
		return err
	}
	return e.printRights(c, made, path)
}

// newCredential makes a key and writes it to path. One of the same operator that
// is there already, as when this is typed twice, is used as it is.
func newCredential(path string, cred identity.Credential) (public fleet.PublicKey, wrote bool, err error) {
	if _, err := os.Lstat(path); err == nil {
		old, err := identity.LoadCredential(path)
		if err != nil || old.Fleet != cred.Fleet || old.Operator != cred.Operator {
			return public, false, fleet.Errorf(fleet.Conflict, "--new %s: the file exists", path).WithHint("name another file")
		}
		return old.Key.Public(), false, nil
	}
	if cred.Key, err = identity.GenerateKey(); err != nil {
		return public, false, err
	}
	return cred.Key.Public(), true, identity.SaveCredential(path, cred)
}

// appointer is who makes an operator, and what he knows of the fleet.
type appointer struct {
	fleet     fleet.ID
	name      string
	addresses []string // of the quorum
	add       func(fleet.PutOperatorRequest) (*fleet.CreateOperatorResult, error)
}

func (e *env) appointer(c *cli.Context) (*appointer, func(), error) {
	if c.String("root-key") != "" {
		by, err := e.rootAppointer(c)
		return by, func() {}, err
	}
	api, err := e.connect(c)
	if err != nil {
		return nil, nil, err
	}
	return &appointer{api.Fleet(), api.FleetName(), credentials.MergeAddresses(api.Quorum(), nil), func(req fleet.PutOperatorRequest) (*fleet.CreateOperatorResult, error) {
		var made fleet.CreateOperatorResult
		if req.Until != 0 || slices.ContainsFunc(req.May, authz.IsUser) { // CreateOperator accepts neither
			return &made, api.Call(c.Context, "PutOperator", req, &made)
		}
		return &made, api.Call(c.Context, "CreateOperator", fleet.CreateOperatorRequest{Name: req.Name, PublicKey: req.PublicKey, May: req.May}, &made)
	}}, api.Close, nil
}

// rootAppointer signs with the root key and asks through this host's agent.
func (e *env) rootAppointer(c *cli.Context) (*appointer, error) {
	if c.String("until") != "" {
		return nil, usagef("--until and --root-key exclude each other").WithHint("leave --until out, and then: fleet operator put %s --until %s",
			c.Args().First(), c.String("until"))
	}
	local := e.local(c)
	status, err := local.Status(c.Context)
	if err != nil {
		return nil, err
	}
	file, root, err := e.openRootKey(c)
	if err != nil {
		return nil, err
	}
	id := fleet.IDOf(root.Public())
	if id != status.FleetId {
		return nil, fleet.Errorf(fleet.Invalid, "%s is the root key of another fleet: this host is of %s", file.Path, status.FleetName)
	}
	e.sent = true
	return &appointer{id, status.FleetName, credentials.LocalVoters(c.Context, local, ""), func(req fleet.PutOperatorRequest) (*fleet.CreateOperatorResult, error) {
		body, err := json.Marshal(fleet.CreateOperatorRequest{Name: req.Name, PublicKey: req.PublicKey, May: req.May})
		if err != nil {
			return nil, fmt.Errorf("encode: %w", err)
		}
		proof := identity.Proof{
			Fleet: id, Operator: fleet.OperatorName(req.Name), Operation: "AppointOperator", Body: fleet.Sum(body),
			NotAfter: e.now().Add(client.ProofValid).UnixNano(),
		}
		if _, err := rand.Read(proof.Nonce[:]); err != nil {
			return nil, fmt.Errorf("make a nonce: %w", err)
		}
		return local.Appoint(c.Context, fleet.AppointOperatorRequest{Request: body, Proof: identity.SignProof(root, proof)})
	}}, nil
}

// printRights says what an operator may now; path is that of a new credential.
func (e *env) printRights(c *cli.Context, made *fleet.CreateOperatorResult, path string) error {
	o := made.Operator
	return e.print(c, result{value: made, names: []string{string(o.Name)}, table: func(w io.Writer) {
		end := ""
		if o.Until != 0 {
			end = ", until " + date(o.Until)
		}
		fmt.Fprintf(w, "%s may %s%s\n", escapeCell(string(o.Name)), escapeCell(grantText(o.May)), end)
		if path != "" {
			fmt.Fprintf(w, "credential  %s   carry it to the other machine: fleet login --key-file FILE\n", escapeCell(path))
		}
	}})
}

func (e *env) operatorPut(c *cli.Context) error {
	if err := checkForm(c); err != nil {
		return err
	}
	name, err := fleet.ParseOperatorName(c.Args().First())
	if err != nil {
		return usagef("%s", err)
	}
	req := fleet.PutOperatorRequest{Name: string(name)}
	if req.May, err = mayFlags(c); err != nil {
		return err
	}
	never := strings.EqualFold(c.String("until"), "never")
	if !never {
		if req.Until, err = untilFlag(c, e.now()); err != nil {
			return err
		}
	}
	if len(req.May) == 0 && !c.IsSet("until") {
		return usagef("what changes?").WithHint("--may OPERATION,..., --admin or --until DATE")
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	all, err := describeOperators(c, api)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all.Operators, func(o fleet.OperatorView) bool { return o.Name == name })
	if i < 0 {
		return fleet.Errorf(fleet.NotFound, "there is no operator %q", name).WithHint("fleet operator ls shows who there is; fleet operator add makes one")
	}
	old := all.Operators[i]
	if len(req.May) == 0 {
		req.May = old.May
	}
	if req.Until == 0 && !never && old.Until != 0 {
		req.Until = time.Unix(0, old.Until.Nanos()).Unix()
	}
	var made fleet.CreateOperatorResult
	if err := api.Call(c.Context, "PutOperator", req, &made); err != nil {
		return err
	}
	if taken := slices.DeleteFunc(old.May, func(word string) bool { return slices.Contains(made.Operator.May, word) }); len(taken) > 0 && !slices.Contains(made.Operator.May, authz.All) {
		fmt.Fprintf(e.err, "%s may no more: %s\n", escapeCell(string(name)), escapeCell(grantText(taken)))
		if !slices.Contains(made.Operator.May, "GetSecrets") {
			e.grantsEnd(c, api, name)
		}
	}
	return e.printRights(c, &made, "")
}

func (e *env) operatorRm(c *cli.Context) error {
	var names []fleet.OperatorName
	for _, arg := range c.Args().Slice() {
		name, err := fleet.ParseOperatorName(arg)
		if err != nil {
			return usagef("%s", err)
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	if slices.Contains(names, api.Operator()) {
		if !c.Bool("yes") {
			if err := e.confirm(fmt.Sprintf("End your own rights in the fleet %s (you are %s)?", api.FleetName(), api.Operator())); err != nil {
				return err
			}
		}
		// Last, since nothing can be asked for after it.
		names = append(slices.DeleteFunc(names, func(n fleet.OperatorName) bool { return n == api.Operator() }), api.Operator())
	}
	for _, name := range names {
		if err := api.Call(c.Context, "DeleteOperator", fleet.DeleteOperatorRequest{Name: string(name)}, nil); err != nil {
			return err
		}
		fmt.Fprintf(e.err, "the rights of %s have ended\n", escapeCell(string(name)))
		if name != api.Operator() {
			e.goesOn(c, api, name)
			e.grantsEnd(c, api, name)
			if err := e.endTokens(c, api, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// endTokens ends the activations that an operator made and with which hosts could still
// join.
func (e *env) endTokens(c *cli.Context, api *client.Client, name fleet.OperatorName) error {
	all, err := describeActivations(c, api)
	if err != nil {
		return err
	}
	for _, a := range all.ActivationList {
		left := a.RegistrationLimit - a.RegistrationsCount
		if a.Operator != string(name) || a.Expired || left <= 0 {
			continue
		}
		err := api.Call(c.Context, "DeleteActivation", ssm.DeleteActivationRequest{ActivationId: a.ActivationId}, nil)
		if err != nil && fleet.KindOf(err) != fleet.NotFound {
			return fmt.Errorf("%s could still join with a token of %s: %w", count(left, "host"), name, err)
		}
		fmt.Fprintf(e.err, "activation %s ended, with which %s could still join\n", a.ActivationId, count(left, "host"))
	}
	return nil
}

// goesOn names those of the newest commands that an operator began and that run on
// without him.
func (e *env) goesOn(c *cli.Context, api *client.Client, name fleet.OperatorName) {
	var newest ssm.ListCommandsResult
	err := api.Call(c.Context, "ListCommands", ssm.ListCommandsRequest{
		MaxResults: 50, Filters: []ssm.CommandFilter{{Key: "Operator", Value: string(name)}},
	}, &newest)
	if err != nil {
		return // his rights have ended, which is what was asked for
	}
	for _, cmd := range newest.Commands {
		if cmd.DocumentName == doorway.Document {
			continue // the host ends it, as he may not have it any more
		}
		if cmd.Status == "Pending" || cmd.Status == "InProgress" {
			e.warningLines([]fleet.Warning{{Message: "a command of his goes on: " + run.Summary(cmd), Remedy: "fleet command cancel " + cmd.CommandId}})
		}
	}
}
