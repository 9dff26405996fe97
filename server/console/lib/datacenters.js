// Datacenters, and a keyspace's copies in them as text, such as `eu=3, us=3`.

/** Returns the names of the datacenters that have members. @param {Api["StatusReply"]} status */
export const datacentersOf = ({ nodes }) => [...new Set(nodes.map((node) => node.datacenter))].sort();

/** @param {Api["Copies"][]} [copies] */
export const copiesText = (copies = []) => copies.map(({ datacenter, n }) => `${datacenter}=${n}`).join(", ");

/** The node checks the names and numbers. @type {(text: string) => Api["Copies"][]} */
export function parseCopies(text) {
  const entries = text.split(",").filter((entry) => entry.trim());
  return entries.map((entry) => {
    const [, datacenter, n] = entry.match(/^\s*([^\s=]+)\s*=\s*(\d+)\s*$/) ?? [];
    if (!n) throw new Error("Write the copies as datacenters with their numbers, such as `eu=3, us=3`.");
    return { datacenter, n: Number(n) };
  });
}
