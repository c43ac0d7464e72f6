// Taking, downloading and verifying backups. Each stops at the broker if the user cancels it.
import { path, request } from "../api.js";
import { openForm } from "../dialogs.js";
import { bytes, plural } from "../format.js";
import { saveFile } from "../json.js";

const rateField = {
  name: "rate",
  label: "Read limit per second",
  type: "size",
  value: 32 * 2 ** 20,
  unlimited: true,
  required: true,
  help: "A limit leaves the disk to the clients.",
};

/** The API has 0 for no limit. */
const apiRate = (rate) => Math.max(rate, 0);

/** Throws if a backup cannot restore everything. */
function checkComplete({ error, damaged_files: damaged = [] }) {
  if (error) throw new Error(`The backup is incomplete: ${error}`);
  if (damaged.length === 0) return;

  const failure = new Error(
    `The backup has ${plural(damaged.length, "damaged file")}. To repair it, take a full backup to the object store, as with trivium backup --bucket --full. The files are:`,
  );
  failure.lines = damaged;
  throw failure;
}

/** @param {{bucket: boolean}} status The status of backups, which says whether the node has an object store. */
export function takeBackup({ bucket }) {
  const toDirectory = (v) => !bucket || v.to === "directory";
  openForm({
    title: "Take a backup",
    text: "It has the messages and settings of all tenants. The cluster goes on serving its clients.",
    action: "Take backup",
    cancellable: true,
    fields: [
      bucket && { name: "to", label: "Destination", options: { bucket: "The object store", directory: "A directory" } },
      {
        name: "directory",
        label: "Directory",
        required: true,
        placeholder: "/backups/monday",
        help: "A new directory on the node that serves this page.",
        when: toDirectory,
        check: (directory) => !directory.startsWith("/") && "Directory must be an absolute path, which begins with /.",
      },
      {
        name: "full",
        label: "Full backup",
        type: "checkbox",
        value: false,
        help: "Stores all files again, which replaces damaged ones. The first backup after Verify has found damage is always full.",
        when: (v) => !toDirectory(v),
      },
      rateField,
    ],
    async submit(v, _, signal) {
      const body = {
        ...(toDirectory(v) ? { directory: v.directory } : { bucket: true, full: v.full }),
        rate: apiRate(v.rate),
      };
      const backup = await request("POST", "backup", { body, signal, timeout: 0 });
      checkComplete(backup);

      const place = backup.directory
        ? `${backup.directory} on node ${backup.node}`
        : `the object store, as ${backup.id}`;
      return { text: "Took the backup.", details: [`It has ${bytes(backup.bytes)}, and is in ${place}.`] };
    },
  });
}

export function downloadBackup() {
  openForm({
    title: "Download a backup",
    text: "It has the messages, password hashes and keys of all tenants, so keep it safe. The browser saves it once it is complete. For many gigabytes, use trivium backup --file.",
    action: "Download",
    cancellable: true,
    fields: [rateField],
    async submit({ rate }, _, signal) {
      const archive = await request("POST", "backup/archive", {
        body: { rate: apiRate(rate) },
        signal,
        timeout: 0,
        blob: true,
      });
      const name = `trivium-backup-${new Date().toISOString().replace(/[-:]|\.\d+/g, "")}.tar`;
      saveFile(name, "application/x-tar", [archive]);
      return `Downloaded ${name} (${bytes(archive.size)}).`;
    },
  });
}

/** @param {{id: string, bytes: number}} backup A backup in the object store. */
export function verifyBackup(backup) {
  openForm({
    title: `Verify ${backup.id}?`,
    text: `The node reads its ${bytes(backup.bytes)} from the object store, and compares them with their checksums.`,
    action: "Verify",
    cancellable: true,
    async submit(_values, _guard, signal) {
      const verified = await request("POST", path`backups/${backup.id}/verify`, { signal, timeout: 0 });
      checkComplete(verified);
      return { text: `The backup ${backup.id} is intact.`, details: [`Checked ${plural(verified.files, "file")}.`] };
    },
  });
}
