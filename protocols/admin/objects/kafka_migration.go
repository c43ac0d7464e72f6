package objects

import (
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/bridge/migration"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// The operations on a migration need an administrator, because a migration connects to another broker and imports
// access rules.

// migrationRequest audits and converts the body of a change. It lifts the timeouts, because each request to Kafka has
// its own time limit, and finishing a migration reads the compacted topics in full.
func migrationRequest(c *request.Caller, vhost string, body api.MigrationFinish) (*migration.Request, error) {
	user, err := c.RunAs("migration", body.User)
	if err != nil {
		return nil, err
	}

	req := &migration.Request{
		Tenant:      vhost,
		User:        user,
		URI:         body.URI,
		AllACLs:     body.AllACLs,
		KeepOffsets: body.KeepOffsets,
		TakeOffsets: body.TakeOffsets,
	}
	for _, topic := range body.Topics {
		req.Topics = append(req.Topics, string(topic))
	}

	audited := request.Fields{"topics": req.Topics, "dry_run": body.DryRun, "all_acls": body.AllACLs}
	if body.URI != "" {
		audited["source"] = shovel.Redact(body.URI)
	}
	if len(body.KeepOffsets)+len(body.TakeOffsets) > 0 {
		audited["keep_offsets"], audited["take_offsets"] = body.KeepOffsets, body.TakeOffsets
	}
	c.Audit(audited)
	return req, c.RemoveDeadlines()
}

func getMigration(c *request.Caller, req *api.TenantPath) (*api.MigrationReport, error) {
	return c.Bridges.Migrations.Status(c.Ctx, req.VHost)
}

func startMigration(c *request.Caller, req *api.StartMigrationRequest) (*api.MigrationReport, error) {
	start, err := migrationRequest(c, req.VHost, api.MigrationFinish{MigrationSettings: req.Body})
	if err != nil {
		return nil, err
	}
	return c.Bridges.Migrations.Start(c.Ctx, start, req.Body.DryRun)
}

func finishMigration(c *request.Caller, req *api.FinishMigrationRequest) (*api.MigrationReport, error) {
	finish, err := migrationRequest(c, req.VHost, req.Body)
	if err != nil {
		return nil, err
	}
	return c.Bridges.Migrations.Finish(c.Ctx, finish, req.Body.Reading, req.Body.DryRun)
}

func abortMigration(c *request.Caller, req *api.AbortMigrationRequest) (*api.MigrationReport, error) {
	settings := api.MigrationSettings{MigrationScope: req.Body}
	abort, err := migrationRequest(c, req.VHost, api.MigrationFinish{MigrationSettings: settings})
	if err != nil {
		return nil, err
	}
	return c.Bridges.Migrations.Abort(c.Ctx, abort)
}
