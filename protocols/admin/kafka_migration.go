package admin

import (
	"errors"
	"net/http"
	"time"

	"github.com/trivium-mq/trivium/kernel/delivery/migration"
	"github.com/trivium-mq/trivium/kernel/delivery/shovel"
)

// migrationResources need an administrator, because a migration connects to another broker and imports
// access rules.
var migrationResources = []resource{
	{"kafka-migration/{vhost}", roleAdministrator, methods{onGet: getMigration, onPut: startMigration}},
	{"kafka-migration/{vhost}/finish", roleAdministrator, methods{onPost: finishMigration}},
	{"kafka-migration/{vhost}/abort", roleAdministrator, methods{onPost: abortMigration}},
}

// migrationBody is the body of the requests that change a migration.
type migrationBody struct {
	URI     string   `json:"uri"`
	Topics  []string `json:"topics"`
	User    string   `json:"user"`
	DryRun  bool     `json:"dry_run"`
	AllACLs bool     `json:"all_acls"`

	// Only a finish has the rest.
	Reading     *migration.Reading `json:"reading"`
	KeepOffsets []string           `json:"keep_offsets"`
	TakeOffsets []string           `json:"take_offsets"`
}

// changeMigration reads such a request, and responds with the report of change.
func (c *call) changeMigration(change func(*migration.Request, *migrationBody) (*migration.Report, error)) error {
	var body migrationBody
	if err := c.read(&body); err != nil {
		return err
	}
	user, err := c.runAs("migration", body.User)
	if err != nil {
		return err
	}

	audited := fields{"topics": body.Topics, "dry_run": body.DryRun, "all_acls": body.AllACLs}
	if body.URI != "" {
		audited["source"] = shovel.Redact(body.URI)
	}
	if len(body.KeepOffsets)+len(body.TakeOffsets) > 0 {
		audited["keep_offsets"], audited["take_offsets"] = body.KeepOffsets, body.TakeOffsets
	}
	auditOf(c.r).add(audited)

	// Each request to Kafka has its own time limit, and a finish reads the compacted topics in full.
	conn := http.NewResponseController(c.w)
	if err := errors.Join(conn.SetReadDeadline(time.Time{}), conn.SetWriteDeadline(time.Time{})); err != nil {
		return err
	}

	report, err := change(&migration.Request{
		Tenant: c.args[0], User: user, URI: body.URI, Topics: body.Topics, AllACLs: body.AllACLs, KeepOffsets: body.KeepOffsets, TakeOffsets: body.TakeOffsets,
	}, &body)
	_ = conn.SetWriteDeadline(time.Now().Add(writeTimeout)) // it fails only if the connection is closed
	if err != nil {
		return err
	}
	writeJSON(c.w, http.StatusOK, report)
	return nil
}

// getMigration is GET /api/kafka-migration/{vhost}.
func getMigration(c *call) error {
	report, err := c.s.broker.Migrations.Status(c.r.Context(), c.args[0])
	if err != nil {
		return err
	}
	return writeObject(c, report)
}

// startMigration is PUT /api/kafka-migration/{vhost}.
func startMigration(c *call) error {
	return c.changeMigration(func(req *migration.Request, body *migrationBody) (*migration.Report, error) {
		return c.s.broker.Migrations.Start(c.r.Context(), req, body.DryRun)
	})
}

// finishMigration is POST /api/kafka-migration/{vhost}/finish.
func finishMigration(c *call) error {
	return c.changeMigration(func(req *migration.Request, body *migrationBody) (*migration.Report, error) {
		return c.s.broker.Migrations.Finish(c.r.Context(), req, body.Reading, body.DryRun)
	})
}

// abortMigration is POST /api/kafka-migration/{vhost}/abort.
func abortMigration(c *call) error {
	return c.changeMigration(func(req *migration.Request, _ *migrationBody) (*migration.Report, error) {
		return c.s.broker.Migrations.Abort(c.r.Context(), req)
	})
}
