// Package ssmdatasync serves SSM's resource data syncs.
//
// In fleet, a sync is a notification that stores the inventory and nothing else. SSM's request names
// only a bucket, so a new sync takes the endpoint and the keys from another notification for that
// bucket. The secret key is copied as a reference, which the sync's owner must be allowed to read.
package ssmdatasync

import (
	"cmp"
	"context"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/definitions"
	"fleet/node/spec/notification"
	"fleet/node/ssm"
)

const (
	toDestination    = "SyncToDestination"
	badConfiguration = "ResourceDataSyncInvalidConfigurationException"

	// regionAnnotation has the region that the client sent. Uploads use the endpoint's own region.
	regionAnnotation = "Region"

	allNotifications = ""
)

var syncs = &objects.Kind{Type: fleet.NotificationType, Missing: "ResourceDataSyncNotFoundException"}

// Operations returns the operations that this package serves.
func Operations() []call.Operation {
	return []call.Operation{
		{
			Name: "CreateResourceDataSync", Serve: call.Handle(createSync),
			Note: "Only `SyncToDestination`. The bucket needs a [notification](notify.md#inventory).",
		},
		{Name: "ListResourceDataSync", Serve: call.Handle(listSyncs)},
		{Name: "DeleteResourceDataSync", Serve: call.Handle(deleteSync)},
	}
}

func checkType(syncType string) error {
	if syncType != "" && syncType != toDestination {
		return awsjson.Errorf(badConfiguration, "fleet does not support the SyncType %q: use %s", syncType, toDestination)
	}
	return nil
}

func createSync(ctx context.Context, c *call.Call, req *model.CreateResourceDataSyncRequest) (*model.CreateResourceDataSyncResult, error) {
	if err := checkType(req.SyncType); err != nil {
		return nil, err
	}
	if req.S3Destination == nil {
		return nil, awsjson.Errorf(badConfiguration, "S3Destination is required")
	}
	content, err := contentFor(ctx, c, req.S3Destination)
	if err != nil {
		return nil, err
	}

	const withContents = false
	newest, err := definitions.Newest(ctx, c.API, syncs.Type, withContents, req.SyncName)
	if err != nil {
		return nil, err
	}
	old, known := newest[req.SyncName]
	if objects.EarlierWrite(c, &old) != 0 {
		return new(model.CreateResourceDataSyncResult), nil // this is a retry
	}
	if known && !old.Removed {
		return nil, awsjson.Errorf("ResourceDataSyncAlreadyExistsException", "a sync or notification named %s already exists", req.SyncName)
	}

	// Version numbers continue after a deletion.
	placeholder := &fleet.DefinitionView{Name: req.SyncName, Version: old.Version, Removed: true}
	_, err = objects.Define(ctx, c, syncs, placeholder, func(old *fleet.DefinitionView, ch *objects.Change) error {
		objects.MarkWrite(c, ch)
		ch.Content = content
		ch.Attributes = map[string]string{}
		ch.Annotate(regionAnnotation, req.S3Destination.Region)
		return objects.AssignOwner(ctx, c, old, ch)
	})
	if err != nil {
		return nil, awserr.Recode(err, fleet.Invalid, badConfiguration)
	}
	return new(model.CreateResourceDataSyncResult), nil
}

// contentFor returns the stored form of the notification that syncs to a destination.
func contentFor(ctx context.Context, c *call.Call, to *model.ResourceDataSyncS3Destination) ([]byte, error) {
	all, err := c.API.Notifications(ctx, allNotifications)
	if err != nil {
		return nil, err
	}

	bucket := notification.Destinations{OutputS3BucketName: to.BucketName}
	for _, other := range all {
		if other.Problem != "" || !bucket.Uploads(&other.Notification) {
			continue
		}
		sink := &fleet.S3Sink{
			Location:  "s3://" + to.BucketName + "/" + to.Prefix,
			Endpoint:  other.S3.Endpoint,
			Region:    other.S3.Region,
			AccessKey: other.S3.AccessKey,
			SecretKey: other.S3.SecretKey,
			Inventory: true,
		}
		return notification.Encode(&fleet.Notification{S3: sink, CA: other.CA, Proxy: other.Proxy})
	}
	return nil, awsjson.Errorf(badConfiguration, "the endpoint and keys of the bucket %.63q are unknown", to.BucketName).
		WithHint("create a notification for it first: fleet notify put NAME --s3 s3://BUCKET --s3-endpoint URL")
}

func listSyncs(ctx context.Context, c *call.Call, req *model.ListResourceDataSyncRequest) (*model.ListResourceDataSyncResult, error) {
	if err := checkType(req.SyncType); err != nil {
		return nil, err
	}
	all, err := c.API.Notifications(ctx, allNotifications)
	if err != nil {
		return nil, err
	}

	var items []model.ResourceDataSyncItem
	for _, state := range all {
		if !notification.IsDataSync(&state.Notification) {
			continue
		}
		stored, err := objects.Find(ctx, c, syncs, state.Name)
		if fleet.KindOf(err) == fleet.NotFound {
			continue // it was deleted after the listing
		}
		if err != nil {
			return nil, err
		}
		items = append(items, describe(&state, stored))
	}

	page, next, err := listing.Page(c, items, func(item *model.ResourceDataSyncItem) string { return item.SyncName })
	return &model.ListResourceDataSyncResult{ResourceDataSyncItems: page, NextToken: next}, err
}

func describe(state *fleet.NotificationView, stored *fleet.DefinitionView) model.ResourceDataSyncItem {
	location := strings.TrimPrefix(state.S3.Location, "s3://")
	bucket, prefix, _ := strings.Cut(location, "/")
	item := model.ResourceDataSyncItem{
		SyncName:               state.Name,
		SyncType:               toDestination,
		SyncCreatedTime:        objects.CreatedAt(stored),
		SyncLastModifiedTime:   shapes.TimeOf(stored.Modified),
		LastSyncTime:           shapes.TimeOf(max(state.LastSent, state.FailingSince)),
		LastSuccessfulSyncTime: shapes.TimeOf(state.LastSent),
		LastSyncStatusMessage:  cmp.Or(state.Problem, state.Error),
		S3Destination: &model.ResourceDataSyncS3Destination{
			BucketName: bucket,
			Prefix:     prefix,
			Region:     cmp.Or(stored.Annotations[regionAnnotation], state.S3.Region, ssm.Region),
			SyncFormat: "JsonSerDe",
		},
	}

	switch {
	case item.LastSyncStatusMessage != "":
		item.LastStatus = "Failed"
	case state.LastSent < stored.Modified:
		item.LastStatus = "InProgress"
	default:
		item.LastStatus = "Successful"
	}
	return item
}

func deleteSync(ctx context.Context, c *call.Call, req *model.DeleteResourceDataSyncRequest) (*model.DeleteResourceDataSyncResult, error) {
	if err := checkType(req.SyncType); err != nil {
		return nil, err
	}
	_, err := objects.Edit(ctx, c, syncs, req.SyncName, removeIfSync)
	return new(model.DeleteResourceDataSyncResult), err
}

// removeIfSync removes a sync, but no other notification with its name.
func removeIfSync(old *fleet.DefinitionView, ch *objects.Change) error {
	n, err := notification.Parse(old.Bytes())
	if err != nil {
		return syncs.Unreadable(old, err)
	}
	if !notification.IsDataSync(n) {
		return awsjson.Errorf(syncs.Missing, "the notification %s is not a resource data sync", old.Name)
	}
	ch.Remove = true
	return nil
}
