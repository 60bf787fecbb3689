// Package ssmsettings serves SSM's service settings. Their values are fixed, and describe how fleet
// behaves.
package ssmsettings

import (
	"context"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
	"fleet/node/spec/paramstore"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// serviceSettings has, for each setting of SSM, the value that describes how fleet behaves.
var serviceSettings = map[string]string{
	"/ssm/appmanager/appmanager-enabled":                         "False",
	"/ssm/automation/customer-script-log-destination":            "None",
	"/ssm/automation/customer-script-log-group-name":             "None",
	"/ssm/automation/enable-adaptive-concurrency":                "False",
	"/ssm/documents/console/public-sharing-permission":           "Disable",
	"/ssm/managed-instance/activation-tier":                      "advanced", // sessions work on all hosts, and there can be over 1,000
	"/ssm/managed-instance/default-ec2-instance-management-role": "None",
	"/ssm/opsinsights/opscenter":                                 "Disabled",
	"/ssm/parameter-store/default-parameter-tier":                paramstore.TierStandard,
	"/ssm/parameter-store/high-throughput-enabled":               "true", // there is no slower mode
}

// Operations returns the operations that this package serves.
func Operations() []call.Operation {
	return []call.Operation{
		{
			Name: "GetServiceSetting", Serve: call.Handle(getServiceSetting),
			Note: "The values are fixed: public sharing is `Disable`, the activation tier `advanced`, the default parameter tier " +
				"`Standard`, and high throughput `true`. " +
				"The other features are off.",
		},
		{
			Name: "UpdateServiceSetting", Serve: call.Handle(updateServiceSetting),
			Note: "Accepts only the fixed value.",
		},
		{Name: "ResetServiceSetting", Serve: call.Handle(resetServiceSetting)},
	}
}

// serviceSetting returns the setting with an ID or ARN.
func serviceSetting(ctx context.Context, c *call.Call, asked string) (*model.ServiceSetting, error) {
	// Check that the credential is still valid.
	if err := ops.GetCallerIdentity.Call(ctx, c.API, fleet.GetCallerIdentityRequest{}, nil); err != nil {
		return nil, err
	}

	s := &model.ServiceSetting{SettingId: asked, ARN: ssm.ARN("servicesetting" + asked), Status: "Default"}
	if _, id, found := strings.Cut(asked, ":servicesetting"); found && strings.HasPrefix(asked, "arn:") {
		s.SettingId = id
		s.ARN = asked // Terraform compares the ARN with the one that it sent
	}
	s.SettingValue = serviceSettings[s.SettingId]
	if s.SettingValue == "" {
		return nil, awsjson.Errorf("ServiceSettingNotFound", "there is no service setting %.200q", asked)
	}
	return s, nil
}

func getServiceSetting(
	ctx context.Context, c *call.Call, req *model.GetServiceSettingRequest,
) (*model.GetServiceSettingResult, error) {
	s, err := serviceSetting(ctx, c, req.SettingId)
	return &model.GetServiceSettingResult{ServiceSetting: s}, err
}

func updateServiceSetting(
	ctx context.Context, c *call.Call, req *model.UpdateServiceSettingRequest,
) (*model.UpdateServiceSettingResult, error) {
	s, err := serviceSetting(ctx, c, req.SettingId)
	if err == nil && !strings.EqualFold(req.SettingValue, s.SettingValue) {
		err = awserr.Unsupported("changing %s: its value is always %s", s.SettingId, s.SettingValue)
	}
	return &model.UpdateServiceSettingResult{}, err
}

func resetServiceSetting(
	ctx context.Context, c *call.Call, req *model.ResetServiceSettingRequest,
) (*model.ResetServiceSettingResult, error) {
	s, err := serviceSetting(ctx, c, req.SettingId)
	return &model.ResetServiceSettingResult{ServiceSetting: s}, err
}
