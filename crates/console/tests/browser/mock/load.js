// The load of a mock ensemble: one tenant at its write limit, and one client without a tenant that floods.

/** @import { Load } from "../../../page/types.d.ts" */

/**
 * @param {number} writes
 * @param {number} forShare number of connections that wait for their fair share
 * @param {number} forLimit number of those that wait for the write rate
 */
const rates = (writes, forShare, forLimit) => ({
  cost_ms_per_s: writes / 50,
  reads_per_s: writes / 4,
  writes_per_s: writes,
  read_bytes_per_s: writes * 90,
  write_bytes_per_s: writes * 1_100,
  share_wait_ms_per_s: forShare * 900,
  limit_wait_ms_per_s: forLimit * 900,
  refused_per_s: forLimit / 5,
  connections: 2 * (forShare + forLimit),
  slowed: forShare + forLimit,
});

/** @returns {Load} */
export function load() {
  const [flood, kafka] = [rates(19_500, 16, 0), rates(500, 0, 2)];
  const clients = [
    { ...flood, address: "2001:db8:1234:5678:9abc:def0:1234:5678", namespace: "/<img src=x onerror=alert(1)>" },
    { ...kafka, address: "10.1.7.4", namespace: "/kafka", tenant: "kafka" },
  ];
  const limits = {
    weight: 3,
    sessions: { used: 4, limit: 100 },
    watches: { used: 1_200 },
    writes_per_s: { used: 500, limit: 500 },
    znodes: { used: 48_000, limit: 100_000 },
    bytes: { used: 9_000_000 },
  };
  return {
    total: rates(20_000, 16, 2),
    tenants: [{ ...kafka, tenant: "kafka", limits }],
    namespaces: clients.map((row) => ({ ...row, tenant: undefined, address: undefined })),
    addresses: clients.map((row) => ({ ...row, tenant: undefined, namespace: undefined })),
    clients,
    tenant_count: 1,
  };
}
