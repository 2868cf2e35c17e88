// Creates a container in Azurite. Arguments: port, account, key, container.
const { createHmac } = require("node:crypto");

const [port, account, key, container] = process.argv.slice(2);
const headers = { "x-ms-date": new Date().toUTCString(), "x-ms-version": "2023-11-03" };
const signed = [
  "PUT",
  ...Array(11).fill(""),
  ...Object.entries(headers).map(([name, value]) => `${name}:${value}`),
  `/${account}/${account}/${container}`,
  "restype:container",
];
const signature = createHmac("sha256", Buffer.from(key, "base64")).update(signed.join("\n")).digest("base64");
headers.authorization = `SharedKey ${account}:${signature}`;
const url = `http://127.0.0.1:${port}/${account}/${container}?restype=container`;
fetch(url, { method: "PUT", headers }).then(async (response) => {
  console.error(await response.text());
  process.exit(response.ok ? 0 : 1);
});
