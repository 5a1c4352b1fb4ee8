// npm run mock [SCENARIO] [PORT]: serves the console with mock data, without an Ostler server.
import { startMock } from "./server.js";

const [scenario = "storm", port = "8099"] = process.argv.slice(2);
const { url } = await startMock(scenario, Number(port));
console.log(url);
