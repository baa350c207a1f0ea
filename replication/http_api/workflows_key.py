"""Where the web page and the metrics find the open workflows, so that only one reader follows them."""

from aiohttp import web

from calliope.inspection.open_workflows import OpenWorkflows

OPEN_WORKFLOWS = web.AppKey("open_workflows", OpenWorkflows)
