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
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// progressTimeout is how long a client that does not read interim responses delays an import.
const progressTimeout = 5 * time.Second

// importDefinitions changes nothing if the file has problems, unless the request says to skip them. A dry run only
// reports them.
func importDefinitions(c *httpCaller, req *api.ImportRequest) error {
	// A file may need more than the user's share of the memory budget, so imports take turns.
	maxValues := c.Budget() / 2 * 3
	raw, err := c.ReadBody(rest.LargestBody, maxValues)
	if err != nil {
		return err
	}

	select {
	case c.s.importing <- struct{}{}:
		defer func() { <-c.s.importing }()
	case <-time.After(rest.MemoryTimeout):
		return rest.Unavailable("another import of definitions is in progress")
	}

	var f definitions.File
	if raw, err = uploadedFile(c.r.Header.Get("Content-Type"), raw); err == nil {
		err = c.Decode(raw, maxValues, &f)
	}
	if err != nil {
		return err
	}

	c.Keep(0) // the turn bounds the rest, and a long import must not block the user's other requests
	if req.VHost != "" {
		t, err := c.s.topology.Tenant(req.VHost)
		if err != nil {
			return err
		}
		f.RestrictTo(&t)
	}

	p := definitions.NewPlan(c.s.broker, &f)
	report := p.Report()
	c.Audit(fields{
		"vhosts": len(f.VHosts), "queues": len(f.Queues), "exchanges": len(f.Exchanges), "bindings": len(f.Bindings),
		"dry_run": req.DryRun, "problems": len(report.Problems),
	})
	if p.Overflowed() {
		return rest.BadRequest("too many problems to list: " + p.Refusal().Error())
	}
	if req.DryRun {
		return c.Respond(&report)
	}

	if len(report.Problems) > 0 && !req.SkipUnsupported {
		rest.WriteJSON(c.w, http.StatusBadRequest, api.Error{
			Kind:     "bad_request",
			Reason:   p.Refusal().Error(),
			Problems: report.Problems,
		})
		return nil
	}

	// Neither a timeout nor a disconnect may leave the file half applied. The deadlines fail only
	// on a closed connection.
	control := http.NewResponseController(c.w)
	_ = control.SetReadDeadline(time.Time{})
	progress := c.ProgressReporter()
	err = p.Apply(context.WithoutCancel(c.ctx), definitions.Importer{
		Audit:   c.s.cfg.Audit,
		Actor:   c.actor(),
		Connect: c.connectAsOperator,
		Progress: func(done, total int64) {
			_ = control.SetWriteDeadline(time.Now().Add(progressTimeout))
			progress(done, total)
		},
	})

	_ = control.SetWriteDeadline(time.Now().Add(rest.WriteTimeout))
	if err != nil {
		return err
	}
	if req.SkipUnsupported || len(report.Warnings) > 0 {
		return c.Respond(&report)
	}
	return c.Respond((*definitions.Report)(nil))
}

// uploadedFile returns the field "file" of a multipart form, which is how RabbitMQ's
// console and `curl -F` send definitions. It returns any other body unchanged.
func uploadedFile(contentType string, body []byte) ([]byte, error) {
	kind, params, _ := mime.ParseMediaType(contentType)
	if kind != "multipart/form-data" {
		return body, nil
	}

	form := multipart.NewReader(bytes.NewReader(body), params["boundary"])
	var file []byte
	for {
		part, err := form.NextPart()
		switch {
		case err == io.EOF && file == nil:
			return nil, rest.BadRequest("the form has no field 'file'")
		case err == io.EOF:
			return file, nil
		case err == nil && part.FormName() == "file" && file == nil:
			file, err = io.ReadAll(part)
		case err == nil:
			err = rest.RefuseDryRun(part.FormName())
		}
		if err != nil {
			return nil, rest.BadRequest(fmt.Sprintf("invalid multipart form: %v", err))
		}
	}
}
