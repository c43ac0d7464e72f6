package objects

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/storage/textfile"
)

// progressTimeout limits the write of an interim response, so that a client that does not read cannot hold up an
// import.
const progressTimeout = 5 * time.Second

// maxYAML limits a file in YAML, in bytes. The YAML parser needs far more memory than the JSON parser.
const maxYAML = 1 << 20

// withDefinitions calls fn with the definitions file in the request's body. If vhost is not empty, the file is
// restricted to that tenant.
func withDefinitions(c *request.HTTPCaller, vhost string, fn func(*definitions.File) error) error {
	// A file may need more than the user's share of the memory budget, so only one such request runs at a time.
	maxValues := c.Budget() / 2 * 3
	raw, err := c.ReadBody(rest.LargestBody, maxValues)
	if err != nil {
		return err
	}

	select {
	case c.Importing <- struct{}{}:
		defer func() { <-c.Importing }()
	case <-time.After(rest.MemoryTimeout):
		return rest.Unavailable("another import of definitions is in progress")
	}

	if raw, err = uploadedFile(c.HTTP.Header.Get("Content-Type"), raw); err != nil {
		return err
	}
	if len(raw) > maxYAML && !definitions.IsJSON(textfile.Decode(raw)) {
		return rest.BadRequest(fmt.Sprintf(
			"a body that is not JSON is limited to %s; the command line converts a larger YAML file", humanize.IBytes(maxYAML)))
	}

	if raw, err = definitions.ToJSON(raw); err != nil {
		return err
	}
	if err := definitions.CheckJSON(raw); err != nil {
		return err
	}

	var f definitions.File
	if err := c.Decode(raw, maxValues, &f); err != nil {
		return err
	}

	// Release the reservation, so that a long import does not block the user's other requests. Memory stays bounded,
	// because only one import runs at a time.
	c.Keep(0)
	if vhost != "" {
		t, err := c.Topology.Tenant(vhost)
		if err != nil {
			return err
		}
		f.RestrictTo(&t)
	}
	return fn(&f)
}

// withoutTimeout runs work on a file to its end, and reports the progress. Neither a timeout nor a disconnect may
// leave a file half applied.
func withoutTimeout(c *request.HTTPCaller, work func(context.Context, definitions.Importer) error) error {
	control := http.NewResponseController(c.Writer) // the deadlines fail only on a closed connection
	_ = control.SetReadDeadline(time.Time{})
	defer func() { _ = control.SetWriteDeadline(time.Now().Add(rest.WriteTimeout)) }()

	progress := c.ProgressReporter()
	return work(context.WithoutCancel(c.Ctx), definitions.Importer{
		Audit:   c.Config.Audit,
		Actor:   c.Actor(),
		Connect: c.ConnectAsOperator,
		Progress: func(done, total int64) {
			_ = control.SetWriteDeadline(time.Now().Add(progressTimeout))
			progress(done, total)
		},
	})
}

// importDefinitions imports a definitions file. It changes nothing if the file has problems, unless the request says to
// skip them. A dry run only reports the problems.
func importDefinitions(c *request.HTTPCaller, req *api.ImportRequest) error {
	return withDefinitions(c, req.VHost, func(f *definitions.File) error { return importFile(c, req, f) })
}

func importFile(c *request.HTTPCaller, req *api.ImportRequest, f *definitions.File) error {
	if err := f.CheckIsDefinitions(); err != nil {
		return err
	}
	if f.IsEmpty() {
		c.Warn("the file has no definitions")
	}

	var merge *api.Merge
	if req.VHost != "" {
		merge = f.Merge()
	}

	p := definitions.NewPlan(c.Definitions, f)
	report := p.Report()
	report.Merge = merge
	c.Audit(request.Fields{
		"vhosts":    len(f.VHosts),
		"queues":    len(f.Queues),
		"exchanges": len(f.Exchanges),
		"bindings":  len(f.Bindings),
		"dry_run":   req.DryRun,
		"problems":  len(report.Problems),
	})
	if p.Overflowed() {
		return rest.BadRequest("too many problems to list: " + p.Refusal().Error())
	}

	isRefused := len(report.Problems) > 0 && !req.SkipUnsupported
	if req.KeepMessages && !isRefused {
		if err := refuseLosses(c.Caller, p.Losses(c.Ctx)...); err != nil {
			return err
		}
	}
	if req.DryRun {
		return c.Respond(&report)
	}

	if isRefused {
		rest.WriteJSON(c.Writer, http.StatusBadRequest, api.Error{
			Kind:     "bad_request",
			Reason:   definitions.ImportRefusal(&report).Error(),
			Problems: report.Problems,
		})
		return nil
	}

	if err := withoutTimeout(c, p.Apply); err != nil {
		return err
	}
	definitions.LogWarnings(&report, c.Config.Log) // RabbitMQ's tools do not show the response
	if req.SkipUnsupported || len(report.Warnings) > 0 {
		return c.Respond(&report)
	}
	return c.Respond((*api.ImportReport)(nil))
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
