package objects

import (
	"bufio"
	"encoding/json"
	"fmt"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// exporter streams definitions as one JSON object.
type exporter struct {
	c   *request.Caller
	w   *bufio.Writer
	sep string
	err error
}

// exportMemory is reserved for an export, which holds the objects of one section at a time.
const exportMemory = 32 << 20

func exportDefinitions(c *request.HTTPCaller, req *api.TenantPath) error {
	t, err := c.Topology.Tenant(req.VHost)
	if req.VHost != "" && err != nil {
		return err
	}
	if err := c.Reserve(exportMemory); err != nil {
		return err
	}

	e := newExporter(c)
	e.versions()
	if req.VHost == "" {
		c.AuditHashExport(len(c.Broker.Users()))
		e.value("global_parameters", globalParameters(c.Backend))
	} else {
		e.value("metadata", metadataOf(&t))
		e.value("limits", definitions.PortableLimits(t.Quotas))
	}

	for _, section := range definitions.Export(c.Definitions, req.VHost) {
		e.array(section.Name, section.Each)
	}
	return e.end()
}

func newExporter(c *request.HTTPCaller) *exporter {
	rest.SetJSONHeaders(c.Writer)
	c.Header().Set("Content-Disposition", `attachment; filename="definitions.json"`)
	w := bufio.NewWriterSize(c.Writer, 32<<10)
	return &exporter{c: c.Caller, w: w, sep: "{"}
}

// key starts a member of the top-level object.
func (e *exporter) key(name string) {
	fmt.Fprintf(e.w, "%s%q:", e.sep, name)
	e.sep = ","
}

func (e *exporter) value(name string, v any) {
	e.key(name)
	e.put(v)
}

func (e *exporter) put(v any) {
	b, err := json.Marshal(v)
	if err != nil && e.err == nil {
		e.err = err
	}
	e.w.Write(b)
}

func (e *exporter) array(name string, fill func(add func(any))) {
	e.key(name)
	sep := "["
	fill(func(v any) {
		e.w.WriteString(sep)
		e.put(v)
		sep = ","
	})
	if sep == "[" {
		e.w.WriteString(sep)
	}
	e.w.WriteByte(']')
}

// end completes the response. The status has already been sent, so after an error the
// client sees truncated JSON.
func (e *exporter) end() error {
	if e.err != nil {
		e.c.Config.Log.Error().Err(e.err).Msg("failed to encode definitions; the export is truncated")
		return nil
	}
	e.w.WriteByte('}')
	_ = e.w.Flush() // the client has disconnected
	return nil
}

func (e *exporter) versions() {
	e.value("rabbit_version", request.RabbitMQVersion)
	e.value("rabbitmq_version", request.RabbitMQVersion)
	e.value("product_name", request.ProductName)
	e.value("product_version", e.c.Config.Version)
}
