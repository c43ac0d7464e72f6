package admin

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/definitions"
)

// progressTimeout is how long a client that does not read interim responses delays an import.
const progressTimeout = 5 * time.Second

// importDefinitions is POST /api/definitions[/{vhost}]. If the file has problems it
// changes nothing, unless the query has skip_unsupported=true. With dry_run=true it only
// reports them.
func importDefinitions(c *call) error {
	// A file may need more than the user's share of the memory budget, so imports take turns.
	maxValues := c.s.memory.size / 2 * 3
	raw, err := c.readBody(definitionsBody, maxValues)
	if err != nil {
		return err
	}

	select {
	case c.s.importing <- struct{}{}:
		defer func() { <-c.s.importing }()
	case <-time.After(memoryTimeout):
		return &apiError{http.StatusServiceUnavailable, "unavailable", "another import of definitions is in progress"}
	}

	var f definitions.File
	if raw, err = uploadedFile(c.r.Header.Get("Content-Type"), raw); err == nil {
		err = c.decode(raw, maxValues, &f)
	}
	if err != nil {
		return err
	}

	c.keep(0) // the turn bounds the rest, and a long import must not block the user's other requests
	if len(c.args) > 0 {
		t, err := c.s.topology.Tenant(c.args[0])
		if err != nil {
			return err
		}
		f.RestrictTo(&t)
	}

	var dryRun, skip definitions.Bool
	for name, flag := range map[string]*definitions.Bool{"dry_run": &dryRun, "skip_unsupported": &skip} {
		// A misread dry_run would import the file.
		if query := c.r.URL.Query(); query.Has(name) && flag.UnmarshalJSON([]byte(query.Get(name))) != nil {
			return badRequest(name + " must be true or false")
		}
	}

	p := definitions.NewPlan(c.s.broker, &f)
	report := p.Report()
	auditOf(c.r).add(fields{
		"vhosts": len(f.VHosts), "queues": len(f.Queues), "exchanges": len(f.Exchanges), "bindings": len(f.Bindings),
		"dry_run": bool(dryRun), "problems": len(report.Problems),
	})
	if p.Overflowed() {
		return badRequest("too many problems to list: " + p.Refusal().Error())
	}
	if dryRun {
		return c.writeJSON(report)
	}

	if len(report.Problems) > 0 && !skip {
		writeJSON(c.w, http.StatusBadRequest, fields{"error": "bad_request", "reason": p.Refusal().Error(), "problems": report.Problems})
		return nil
	}

	// Neither a timeout nor a disconnect may leave the file half applied. The deadlines fail only
	// on a closed connection.
	control := http.NewResponseController(c.w)
	_ = control.SetReadDeadline(time.Time{})
	progress := progressReporter(c.w, c.r)
	err = p.Apply(context.WithoutCancel(c.r.Context()), definitions.Importer{
		Audit: c.s.cfg.Audit, Actor: c.actor(), Connect: c.connectAsOperator,
		Progress: func(done, total int64) {
			_ = control.SetWriteDeadline(time.Now().Add(progressTimeout))
			progress(done, total)
		},
	})

	_ = control.SetWriteDeadline(time.Now().Add(writeTimeout))
	if err != nil {
		return err
	}
	if skip {
		return c.writeJSON(report)
	}
	return c.noContent()
}

// uploadedFile returns the field "file" of a multipart form, which is how RabbitMQ's
// console and `curl -F` send definitions. It returns any other body unchanged.
func uploadedFile(contentType string, body []byte) ([]byte, error) {
	kind, params, _ := mime.ParseMediaType(contentType)
	if kind != "multipart/form-data" {
		return body, nil
	}

	form := multipart.NewReader(bytes.NewReader(body), params["boundary"])
	for {
		part, err := form.NextPart()
		if err == io.EOF {
			return nil, badRequest("the form has no field 'file'")
		}
		if err == nil && part.FormName() != "file" {
			continue
		}

		if err == nil {
			body, err = io.ReadAll(part)
		}
		if err != nil {
			return nil, badRequest(fmt.Sprintf("invalid multipart form: %v", err))
		}
		return body, nil
	}
}
