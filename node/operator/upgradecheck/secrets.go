package upgradecheck

// This file lists the stored definitions in which every viewer can read what looks like a secret. The
// client no longer stores such a value by accident.

import (
	"context"
	"fmt"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

func checkPlainParameters(ctx context.Context, api *client.Client, r *Report) error {
	stored, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: definition.Parameter, Contents: true})
	if err != nil {
		return err
	}

	for _, d := range stored.Definitions {
		kind := folder.CredentialKind(d.Name, d.Bytes())
		if kind == "" || d.Attributes[definition.ParameterType] != "" {
			continue
		}
		r.Unsafe = append(r.Unsafe, Stop{
			Type:   "parameter",
			Name:   d.Name,
			Reason: fmt.Sprintf("it seems to contain %s, and every viewer can read it", kind),
			Remedy: fmt.Sprintf("if it is a secret, store a new value with: fleet param put %s --secret", d.Name),
		})
	}
	return nil
}

func checkWindowVariables(ctx context.Context, api *client.Client, r *Report) error {
	stored, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.WindowType, Contents: true})
	if err != nil {
		return err
	}

	for _, d := range stored.Definitions {
		w, err := window.Parse(d.Bytes())
		if err != nil {
			r.addGap("window "+d.Name, err.Error(), "")
			continue
		}
		for _, task := range w.Tasks {
			r.addSecretVariables("window", d.Name, task.Parameters)
		}
	}
	return nil
}

func checkAssociationVariables(ctx context.Context, api *client.Client, r *Report) error {
	stored, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.AssociationType, Contents: true})
	if err != nil {
		return err
	}

	for _, d := range stored.Definitions {
		a, err := association.Parse(d.Bytes())
		if err != nil {
			r.addGap("association "+d.Name, err.Error(), "")
			continue
		}
		r.addSecretVariables("association", d.Name, a.Parameters)
	}
	return nil
}

func (r *Report) addSecretVariables(noun, name string, parameters map[string][]string) {
	for _, variable := range parameters["environment"] {
		key, value, _ := strings.Cut(variable, "=")
		if kind := folder.CredentialKind(key, []byte(value)); kind != "" {
			r.Unsafe = append(r.Unsafe, Stop{
				Type:   noun,
				Name:   name,
				Reason: fmt.Sprintf("its variable %s seems to contain %s, and every viewer can read it", key, kind),
				Remedy: "if it is a secret, store a new value with fleet param put --secret, and let the script read it with fleet param exec",
			})
		}
	}
}
