package admin

import (
	"net/http"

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
	URI     string             `json:"uri"`
	Topics  []string           `json:"topics"`
	User    string             `json:"user"`
	DryRun  bool               `json:"dry_run"` // only for a start
	Ends    map[string][]int64 `json:"ends"`    // only for a finish
	AllACLs bool               `json:"all_acls"`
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
	auditOf(c.r).add(audited)

	report, err := change(&migration.Request{Tenant: c.args[0], User: user, URI: body.URI, Topics: body.Topics, AllACLs: body.AllACLs}, &body)
	if err != nil {
		return err
	}
	writeJSON(c.w, http.StatusOK, report)
	return nil
}

// getMigration is GET /api/kafka-migration/{vhost}.
func getMigration(c *call) error {
	report, err := c.s.broker.Migrations.Status(c.r.Context(), &migration.Request{Tenant: c.args[0]})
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
		return c.s.broker.Migrations.Finish(c.r.Context(), req, body.Ends)
	})
}

// abortMigration is POST /api/kafka-migration/{vhost}/abort.
func abortMigration(c *call) error {
	return c.changeMigration(func(req *migration.Request, _ *migrationBody) (*migration.Report, error) {
		return c.s.broker.Migrations.Abort(c.r.Context(), req)
	})
}
